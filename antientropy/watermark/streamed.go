package watermark

import (
	"context"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/storage"
)

// HandleSourceGCThreshold implements transfer.Watermarks. It is called during range streaming when
// the source node's tombstone GC threshold is above the local watermarks. If the local replica is
// supposed to be complete, it may have lost data, so OnStaleReplica is called, which normally starts a
// rebuild. If the local replica is still being streamed, only its GC threshold is raised.
func (t *Table) HandleSourceGCThreshold(ctx context.Context, task transfer.Task, gcThreshold causal.HLC) error {
	if err := t.opts.Clock.Observe(gcThreshold); err != nil {
		return err
	}
	if task.State == transfer.ReplicaComplete {
		for _, part := range partitionsInRange(task.Group, task.FirstToken, task.LastToken, t.PartitionBits()) {
			t.OnStaleReplica(part, gcThreshold)
		}
		return nil
	}
	return t.raiseGCThreshold(ctx,
		func(bits int) []antientropy.GroupPartition {
			return partitionsInRange(task.Group, task.FirstToken, task.LastToken, bits)
		}, gcThreshold)
}

// AdvanceStreamedWatermarks raises the low watermarks of fully streamed ranges. Before that, it
// makes the store reject new writes at or below the highest new watermark.
func (t *Table) AdvanceStreamedWatermarks(ctx context.Context, updates []transfer.WatermarkUpdate) error {
	var maxWatermark causal.HLC
	for _, r := range updates {
		maxWatermark = max(maxWatermark, r.LowWatermark)
	}
	if err := t.opts.Clock.Observe(maxWatermark); err != nil {
		return err
	}
	if err := t.opts.Store.WatermarkStore().CloseTimestamp(ctx, maxWatermark); err != nil {
		return err
	}
	byPartition := make(map[antientropy.GroupPartition]transfer.WatermarkUpdate, len(updates))
	parts := func(bits int) (all []antientropy.GroupPartition) {
		for _, r := range updates {
			for _, part := range partitionsInRange(r.Group, r.FirstToken, r.LastToken, bits) {
				all, byPartition[part] = append(all, part), r
			}
		}
		return all
	}
	return t.updateSelected(ctx, parts, func(part antientropy.GroupPartition, c *storage.Watermarks) {
		if !c.Rebuilding {
			c.LowWatermark = max(c.LowWatermark, byPartition[part].LowWatermark)
			c.Settled = max(c.Settled, byPartition[part].Settled)
		}
	})
}

// ClearRange deletes the watermarks of a range whose data is about to be dropped.
func (t *Table) ClearRange(ctx context.Context, r transfer.Range) error {
	parts := func(bits int) []antientropy.GroupPartition {
		return partitionsInRange(r.Group, r.FirstToken, r.LastToken, bits)
	}
	return t.updateSelected(ctx, parts, func(_ antientropy.GroupPartition, c *storage.Watermarks) {
		*c = storage.Watermarks{Group: c.Group, Partition: c.Partition}
	})
}

// partitionsInRange returns the partitions that overlap a token range in a ring of 2^bits
// partitions. Partitions may have been split since the range was planned.
func partitionsInRange(group int, first, last uint64, bits int) (parts []antientropy.GroupPartition) {
	for p := first >> (64 - bits); p <= last>>(64-bits); p++ {
		parts = append(parts, antientropy.GroupPartition{Group: group, Partition: int(p)})
	}
	return parts
}
