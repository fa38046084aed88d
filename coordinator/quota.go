package coordinator

import (
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/tableitem"
)

// quotaError returns the error for a write that adds data to item, or nil if its bucket is not full.
func (c *Coordinator) quotaError(item causal.ItemKey) error {
	if c.checkQuota == nil {
		return nil
	}
	return c.checkQuota(item)
}

// checkChangeQuota returns an error if applying w to base adds data to a full bucket.
func (c *Coordinator) checkChangeQuota(w *changeWaiter, base causal.State) error {
	err := c.quotaError(w.req.Item)
	if err == nil {
		return nil
	}
	ch := &w.req.Change
	switch {
	case ch.TxnStep.Kind != NoTransactionStep: // CheckSpace has admitted the whole transaction
		return nil
	case w.numProposals > 0: // an earlier proposal may still be chosen
		return nil
	case ch.IsTouch, ch.Write.Tombstone, ch.stream != tableitem.Stream{} && ch.IsDelete():
		return nil
	case !w.state.Grows(base):
		return nil
	case ch.stream != tableitem.Stream{} && tableItemBytes(w.state, w.dot.HLC) <= tableItemBytes(base, w.dot.HLC):
		return nil // it adds only stream records, which move to the stream's log
	}
	return err
}

// tableItemBytes returns the size of a table's item without its pending stream records.
func tableItemBytes(s causal.State, now causal.HLC) int {
	last, present := lastVersion(s, now)
	if !present {
		return 0
	}
	_, item := tableitem.Split(last.Value)
	return len(item)
}
