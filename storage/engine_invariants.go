package storage

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
)

// assertLatched checks that some goroutine holds the latch of a stripe.
func (s *stripes) assertLatched(index int) {
	if len(s[index].latch) == 0 {
		invariants.Failf("stripe %d is changed without its latch", index)
	}
}

// assertLockOrder checks the order that keeps two batches from deadlocking.
func assertLockOrder(indexes []int) {
	for i := 1; i < len(indexes); i++ {
		if indexes[i-1] >= indexes[i] {
			invariants.Failf("stripe %d is locked before stripe %d", indexes[i-1], indexes[i])
		}
	}
}

// assertStaged checks that the encoded new record, if any, can be read back. It also checks the old
// digest, which may come from the cache and is about to be subtracted from the item's Merkle leaf.
func (it *itemUpdate) assertStaged(encoded []byte) {
	inLeaf := it.exists && !it.old.quarantined
	if inLeaf && !it.oldRecordInferred && it.oldDigest != it.old.state.Digest() {
		invariants.Failf("item %x has digest %v, but %v is subtracted from its Merkle leaf",
			it.dbKey, it.old.state.Digest(), it.oldDigest)
	}
	if encoded == nil {
		return
	}
	r, err := decodeRecord(it.dbKey, encoded)
	if err != nil {
		invariants.Failf("the new record of item %x is unreadable: %v", it.dbKey, err)
	}
	if r.isSummary || r.state.Digest() != it.new.state.Digest() {
		invariants.Failf("the new record of item %x does not hold its state", it.dbKey)
	}
}

// assertOneValuePerBallot checks that a proposal does not reuse the ballot of another version.
func assertOneValuePerBallot(stored, proposed causal.State) {
	ballot := stateBallot(proposed)
	if ballot == stateBallot(stored) && stored.Digest() != proposed.Digest() {
		invariants.Failf("ballot %v has two values: %v and %v", ballot, stored.Versions[0].Dot, proposed.Versions[0].Dot)
	}
}
