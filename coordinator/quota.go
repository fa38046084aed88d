package coordinator

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/leaseitem"
	"github.com/starling-db/starling/internal/protocol/tableitem"
)

// quotaError returns the error for a write that adds data to item, or nil if its bucket is not full.
func (c *Coordinator) quotaError(item causal.ItemKey) error {
	if c.checkQuota == nil {
		return nil
	}
	return c.checkQuota(item)
}

// quotaCoversAll reports whether quotaError also applies to index entries and stream records.
func (c *Coordinator) quotaCoversAll(item causal.ItemKey) bool {
	return c.isFullOverall != nil && c.isFullOverall(item.Bucket)
}

// checkChangeQuota returns an error if applying w to base adds data to a full bucket.
func (c *Coordinator) checkChangeQuota(w *changeWaiter, base causal.State) error {
	err := c.quotaError(w.req.Item)
	if err == nil {
		return nil
	}
	ch := &w.req.Change
	stored, next := presentValue(base, w.dot.HLC), presentValue(w.state, w.dot.HLC)
	hasStream := ch.stream != tableitem.Stream{}
	switch {
	case ch.TxnStep.Kind != NoTransactionStep: // CheckSpace has admitted the whole transaction
		return nil
	case w.numProposals > 0: // an earlier proposal may still be chosen
		return nil
	case ch.IsTouch, ch.Write.Tombstone:
		return nil
	case hasStream && c.quotaCoversAll(w.req.Item) && recordsPut(ch, stored):
		// The item need not grow, because a writer may also remove the records that were published.
		return err
	case hasStream && ch.IsDelete(): // its pending record has an index entry
		return nil
	case c.quotaCoversAll(w.req.Item) && c.growsIndexes(w.req.Item, base, w.state):
		return err
	case !w.state.Grows(base):
		return nil
	case hasStream && tableItemBytes(next) <= tableItemBytes(stored):
		return nil // it adds only stream records, which this quota does not cover
	case ch.Write.TTL != 0 && leaseitem.IsRenewal(stored, next):
		return nil
	}
	return err
}

// presentValue returns the value of a linearizable item, or nil if it is absent.
func presentValue(s causal.State, now causal.HLC) []byte {
	if last, present := lastVersion(s, now); present {
		return last.Value
	}
	return nil
}

// tableItemBytes returns the size of a table's item without its pending stream records.
func tableItemBytes(value []byte) int {
	_, item := tableitem.Split(value)
	return len(item)
}

// recordsPut reports whether ch adds a stream record other than that of a delete. One change can combine
// puts with a final delete.
func recordsPut(ch *Change, stored []byte) bool {
	added := tableitem.CountAddedRecords(stored, ch.Write.Value)
	return added > 1 || added == 1 && !ch.IsDelete()
}
