package dynamodb

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

// sweepOwnItems deletes the expired items whose first owner is this node, until ctx is canceled.
//
// Every node derives the expiry index from the table's schema, and reads only its own copy. If a first
// owner is down, sweepOverdueItems deletes its items.
func (a *api) sweepOwnItems(ctx context.Context) {
	for workers.Sleep(ctx, ttlPollInterval) {
		if a.node.MayRunJobs() {
			a.sweepTables(ctx, a.sweepOwnBatch)
		}
	}
}

// sweepOwnBatch is the sweepBatch that reads this node's copy of the expiry index.
func (a *api) sweepOwnBatch(ctx context.Context, t *tableInfo, p *sweepProgress) (more bool, err error) {
	if t.bucket.ExpiryIndex == nil {
		return false, nil
	}
	due, err := entryRange(t.bucket.ExpiryIndex, expiredAt(time.Now()))
	if err != nil {
		return false, err
	}
	if p.lastEntry != nil {
		due = due.After(p.lastEntry)
	}
	keys, last, err := a.node.OwnExpiringKeys(ctx, t.bucket, due, sweepBatchItems)
	if err != nil {
		return false, err
	}
	p.lastEntry = last
	for chunk := range slices.Chunk(keys, sweepConcurrency) {
		items, err := a.readRangeKeys(ctx, t, chunk)
		if err != nil {
			return false, err
		}
		if err := a.deleteExpired(ctx, t.Name, p, items); err != nil {
			return false, err
		}
	}
	return last != nil, nil
}
