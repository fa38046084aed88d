package coordinator

import (
	"context"

	"github.com/starling-db/starling/causal"
)

// maxSharedReaders limits the writes that share a read. They become siblings of each other, and often of the
// adjacent groups, so three groups should stay within the default limit of 100 siblings.
const maxSharedReaders = 32

// getBeforeWrite is Get for the read that precedes a write. In a Siblings bucket, concurrent calls share one
// read, which begins after all of them have. The caller must not modify the result's state.
//
// A call for an item with no read in flight starts at once. Sharing saves the node work, but does not lower
// a user's cost: each caller charges its own rate quota for the whole item.
func (c *Coordinator) getBeforeWrite(ctx context.Context, req GetRequest) (GetResult, error) {
	if req.Policy != causal.Siblings || req.Explain || !c.mayShare(ctx) {
		return c.Get(ctx, req)
	}
	key := shareKey{queueKey(req.Item), req.Group, req.R, req.Strict, req.Sync, req.Accepts}
	g, position := c.sharedReads.join(key, struct{}{}, maxSharedReaders)
	if position == 0 {
		result, err := c.Get(ctx, req)
		c.sharedReads.finish(g, result, err)
		return result, err
	}
	if !g.await(ctx) || g.err != nil {
		// The read ran with the deadline and the memory quota of its first caller, so its failure is not shared.
		return c.Get(ctx, req)
	}
	c.metrics.RecordSharedOperation(sharedRead)
	return g.result, nil
}
