package handoff

import (
	"testing"

	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A hint remains addressed to its original target as long as the owners have not changed since the
// epoch of its oldest write.
func TestOwnersChangedSinceHint(t *testing.T) {
	var members []ring.Member
	for i := range 7 {
		members = append(members, ring.Member{ID: ring.NodeID{byte(i + 1)}, Weight: 1})
	}
	from, err := ring.Plan(ring.PlanInput{Members: members[:5], Partitions: 16, Replicas: 3, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	to, err := ring.Plan(ring.PlanInput{Members: members[2:], Partitions: 16, Replicas: 3, Version: 2, Previous: from})
	if err != nil {
		t.Fatal(err)
	}
	stable := ring.Genesis(from)
	joint, err := stable.Begin(to)
	if err != nil {
		t.Fatal(err)
	}
	committed, err := joint.Commit()
	if err != nil {
		t.Fatal(err)
	}
	for p := range joint.Partitions() {
		first, _ := joint.PartitionRange(p)
		h := func(epoch uint64) storage.Hint {
			return storage.Hint{Key: storage.Key{Token: uint64(first)}, Epoch: epoch}
		}
		moves := joint.Moves(p, 3)
		for _, c := range []struct {
			now  *ring.Epoch
			hint uint64
			want bool
		}{
			{stable, 0, false}, {joint, 0, moves}, {joint, 1, false}, {committed, 0, moves}, {committed, 1, moves}, {committed, 2, false},
		} {
			if got := ownersChangedSinceHint(c.now, h(c.hint), 3); got != c.want {
				t.Errorf("partition %d at epoch %d, hint of %d: %v", p, c.now.Number, c.hint, got)
			}
		}
	}
}
