package transfer

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/internal/protocol/merkle"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Merkle hashes exclude quarantined items, so equal hashes do not prove that an owner has one.
func TestHandoverCoversQuarantinedItems(t *testing.T) {
	r := newStreamFixture(t)
	former, owner := r.sources[nodeID(1)], r.sources[nodeID(2)]
	subranges := func() []storage.Transfer {
		whole, buckets := r.streamTask.Transfer, []uint64{bucket}
		remote, _ := rangeHashes(owner, buckets, whole)
		return unconfirmedSubranges(whole, handoverHashes(former, buckets, whole), [][]merkle.Hash{remote}, 1)
	}
	r.putOnSources("shared", 10, 1, 2)
	if got := subranges(); len(got) != 0 {
		t.Fatalf("equal replicas differ in %v", got)
	}

	r.putOnSources("damaged", 10, 1)
	key := storageKey(bucket, "damaged")
	if err := former.FaultInjector().InjectCorruption(t.Context(), key); err != nil {
		t.Fatal(err)
	}
	if done, err := former.Quarantine().AddCorruptRecord(t.Context(), storage.AppendKey(nil, key)); !done {
		t.Fatalf("the item was not quarantined: %v", err)
	}
	r.putOnSources("damaged", 10, 1) // the only copy of a write
	if got := subranges(); len(got) != 1 || key.Token < got[0].FirstToken || key.Token > got[0].LastToken {
		t.Errorf("the handover covers %v, which omits the quarantined item", got)
	}
}

// A handover omits a leaf only if enough owners match in that leaf. An owner without hashes never matches.
func TestUnconfirmedSubranges(t *testing.T) {
	hashes := func(values ...uint64) (out []merkle.Hash) {
		for _, v := range values {
			out = append(out, merkle.Hash{A: v})
		}
		return out
	}
	rng, local := transferForLeaves(0, 4), hashes(1, 1, 0, 1, 1)
	remotes := [][]merkle.Hash{hashes(1, 2, 0, 1, 2), hashes(1, 1, 0, 2, 2), nil}
	for needed, want := range map[int][]storage.Transfer{
		1: {transferForLeaves(4, 4)},
		2: {transferForLeaves(1, 1), transferForLeaves(3, 4)},
		3: {rng},
	} {
		if got := unconfirmedSubranges(rng, local, remotes, needed); !slices.Equal(got, want) {
			t.Errorf("with %d owners needed: got %v, want %v", needed, got, want)
		}
	}
}

func TestOwnersNeeded(t *testing.T) {
	for w, want := range map[int]int{1: 3, 4: 4, 7: 5, ring.Majority: 3, ring.All: 5, ring.LocalOne: 5, ring.EachQuorum: 5} {
		quorums := []ring.Quorums{{N: 5, W: 2}, {N: 5, W: w}, {N: 3, W: ring.All}}
		if got := ownersNeeded(quorums, 5, 5); got != want {
			t.Errorf("W = %d: got %d owners, want %d", w, got, want)
		}
	}
}
