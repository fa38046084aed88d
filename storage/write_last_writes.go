package storage

import (
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// lastWrites bounds the times of the writes to each Merkle leaf, so that a drop can tell without reading
// the items that none of them is recent. All buckets share one entry per leaf number. That rarely matters,
// because a node stops receiving a token range in all buckets of a replication group at once.
//
// A leaf's latch serializes the changes to its entry.
type lastWrites struct {
	// changed bounds the timestamps in the leaf's records. It is also later than the start of each backup
	// log segment that lists one of them.
	changed [LeafCount]atomic.Uint64
	// promised bounds the ballots that the leaf's records imply a promise for.
	promised [LeafCount]atomic.Uint64
	// changedBeforeOpen and promisedBeforeOpen are the bounds for the records of earlier processes.
	changedBeforeOpen, promisedBeforeOpen atomic.Uint64
}

// newLastWrites returns bounds that prove nothing until useClock.
func newLastWrites() *lastWrites {
	w := new(lastWrites)
	w.changedBeforeOpen.Store(uint64(causal.MaxHLC))
	w.promisedBeforeOpen.Store(uint64(causal.MaxHLC))
	return w
}

// useClock bounds the records of earlier processes. Their timestamps and ballots may come from a node
// whose clock is ahead.
func (w *lastWrites) useClock(c *causal.Clock, mayHaveBallots bool) {
	bound := uint64(causal.NewHLC(c.Peek().Millis()+c.MaxOffset().Milliseconds()+1, 0))
	w.changedBeforeOpen.Store(bound)
	if !mayHaveBallots {
		bound = 0
	}
	w.promisedBeforeOpen.Store(bound)
}

// noteRecord adds a record that b writes to the batch's bounds.
func (b *batch) noteRecord(r *record) {
	b.latestChange = max(b.latestChange, r.state.MaxHLC())
	b.latestPromise = max(b.latestPromise, causal.HLC(r.impliedPromise().Number))
}

// publish raises the bounds of the leaves that b has written.
func (w *lastWrites) publish(b *batch) {
	for i := range b.recordChanges {
		leaf := leafIDForItem(b.recordChanges[i].key()).leaf
		storeMax(&w.changed[leaf], uint64(b.latestChange))
		if b.latestPromise != 0 {
			storeMax(&w.promised[leaf], uint64(b.latestPromise))
		}
	}
}

// of returns the bounds of a leaf. They hold while the caller has its latch.
func (w *lastWrites) of(leaf int) (changed, promised causal.HLC) {
	return causal.HLC(max(w.changed[leaf].Load(), w.changedBeforeOpen.Load())),
		causal.HLC(max(w.promised[leaf].Load(), w.promisedBeforeOpen.Load()))
}

// promisedIn returns the highest bound on the promises of r, which is zero if r has no linearizable item.
func (w *lastWrites) promisedIn(r LeafRange) (highest causal.HLC) {
	for leaf := r.First; leaf <= r.Last; leaf++ {
		_, promised := w.of(leaf)
		highest = max(highest, promised)
	}
	return highest
}
