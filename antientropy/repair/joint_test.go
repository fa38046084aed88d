package repair

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/ring"
)

// rebalanceEpochs returns the epochs of a rebalance from the first five of seven nodes to the last five.
func rebalanceEpochs(t *testing.T) (stable, joint, committed *ring.Epoch, members []ring.Member) {
	t.Helper()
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
	stable = ring.Genesis(from)
	if joint, err = stable.Begin(to); err != nil {
		t.Fatal(err)
	}
	if committed, err = joint.Commit(); err != nil {
		t.Fatal(err)
	}
	return stable, joint, committed, members
}

// During a rebalance, an owner in the old layout is rebuilt from the other old owners. A node that
// is an owner only in the next layout is rebuilt from that layout's other owners.
func TestRebuildSources(t *testing.T) {
	_, joint, _, members := rebalanceEpochs(t)
	for p := range joint.Partitions() {
		part := antientropy.GroupPartition{Group: 3, Partition: p}
		base, next := joint.Owners(p, 3), joint.NextOwners(p, 3)
		for _, m := range members {
			want := base
			if !slices.Contains(base, m.ID) {
				want = next
			}
			got := rebuildSources(joint, part, m.ID, nil)
			if slices.Contains(got, m.ID) || !slices.Equal(got, slices.DeleteFunc(slices.Clone(want), func(id ring.NodeID) bool { return id == m.ID })) {
				t.Errorf("partition %d, node %v: from %v", p, m.ID, got)
			}
		}
	}
}

// After a ring change, every member takes part in watermark rounds until it confirms that it holds
// no old hints. At all other times only the eligible coordinators take part.
func TestRoundParticipantsAfterRingChange(t *testing.T) {
	stable, _, committed, members := rebalanceEpochs(t)
	part := antientropy.GroupPartition{Group: 1, Partition: 0} // two eligible coordinators
	var holders []ring.NodeID
	for _, m := range members[2:] {
		holders = append(holders, m.ID)
	}
	var c noHintConfirmations
	checkParticipants := func(what string, e *ring.Epoch, want []ring.NodeID) {
		t.Helper()
		got := slices.SortedFunc(slices.Values(c.roundParticipants(e, part, holders)), ring.NodeID.Compare)
		if !slices.Equal(got, slices.SortedFunc(slices.Values(want), ring.NodeID.Compare)) {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
	}
	var everyone, fallbacks []ring.NodeID
	for _, m := range members[2:] {
		everyone = append(everyone, m.ID)
		if !committed.IsGuardian(0, 1, m.ID) {
			fallbacks = append(fallbacks, m.ID)
		}
	}
	coordinators := committed.Guardians(0, 1)
	checkParticipants("before any change", stable, stable.Guardians(0, 1))
	checkParticipants("after a ring change", committed, everyone)
	other := antientropy.GroupPartition{Group: 1, Partition: 1}
	c.recordReply(committed.Number, fallbacks[0], []antientropy.GroupPartition{other, part}, []uint32{1})
	checkParticipants("a fallback holds an old hint", committed, everyone)
	c.recordReply(committed.Number-1, fallbacks[0], []antientropy.GroupPartition{part}, nil)
	checkParticipants("a fallback confirmed in an earlier epoch", committed, everyone)
	for _, id := range fallbacks {
		c.recordReply(committed.Number, id, []antientropy.GroupPartition{other, part}, []uint32{0})
	}
	checkParticipants("no fallback holds old hints", committed, coordinators)
	next, err := committed.Begin(planLayout(t, members[1:], 3, committed.Base))
	if err != nil {
		t.Fatal(err)
	}
	if next, err = next.Abort(); err != nil {
		t.Fatal(err)
	}
	checkParticipants("after another change", next, everyone)
}

func planLayout(t *testing.T, members []ring.Member, version uint64, previous *ring.Layout) *ring.Layout {
	t.Helper()
	l, err := ring.Plan(ring.PlanInput{
		Members: members, Partitions: previous.Partitions(), Replicas: previous.Replicas(), Version: version, Previous: previous,
	})
	if err != nil {
		t.Fatal(err)
	}
	return l
}
