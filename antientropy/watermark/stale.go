package watermark

import (
	"context"
	"slices"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/storage"
)

// OnStaleReplica is called when another owner's tombstone GC threshold exceeds the local low watermark.
// The local replica may then have missed a delete whose tombstone is already purged, so OnStaleReplica
// normally starts a rebuild.
//
// OnStaleReplica does nothing if this node is a new owner without a low watermark. Such a node gets its
// first watermark only when it has streamed the partition or completed a watermark round.
func (t *Table) OnStaleReplica(part antientropy.GroupPartition, gcThreshold causal.HLC) {
	if local := t.Get(part); local.LowWatermark == 0 && t.mayBeNewOwner(part) {
		return
	}
	err := t.opts.Clock.Observe(gcThreshold)
	if err == nil {
		err = t.opts.Store.WatermarkStore().CloseTimestamp(t.opts.Stopping, gcThreshold)
	}
	if err != nil {
		t.opts.Logger.Warn("rejected the tombstone GC threshold reported by another owner of the partition",
			"purge_level", gcThreshold, "error", err)
		return
	}
	if incoming, err := t.isBeingStreamed(part); err != nil || incoming {
		if err == nil {
			err = t.raiseGCThreshold(t.opts.Stopping,
				func(int) []antientropy.GroupPartition { return []antientropy.GroupPartition{part} },
				gcThreshold)
		}
		if err != nil {
			t.opts.Logger.Error("failed to save the tombstone GC threshold reported by another owner of the partition",
				"error", err)
		}
		return
	}
	t.opts.Logger.Error("another owner has purged tombstones that this node may have missed; rebuilding the local replica",
		"partition", part.Partition, "n", part.Group, "purge_level", gcThreshold)
	if err := t.opts.OnStale(); err != nil {
		t.opts.Logger.Error("failed to record a possible disk rollback", "error", err)
	}
	err = t.Update(t.opts.Stopping, []antientropy.GroupPartition{part},
		func(_ antientropy.GroupPartition, c *storage.Watermarks) {
			if gcThreshold > c.LowWatermark {
				SetRebuilding(c, gcThreshold)
			}
		})
	if err != nil {
		t.opts.Logger.Error("failed to mark a partition as needing a rebuild", "error", err)
	}
	t.WakeRebuild()
}

// mayBeNewOwner reports whether this node may have acquired the partition through a rebalance,
// rather than owning it since the cluster was bootstrapped.
func (t *Table) mayBeNewOwner(p antientropy.GroupPartition) bool {
	epoch := t.opts.Metadata.Epoch()
	return epoch.Origin(p.Partition, p.Group) > 0 || !slices.Contains(epoch.Owners(p.Partition, p.Group), t.opts.Self)
}

// isBeingStreamed reports whether the local replica is still being copied to this node by range
// streaming. Such a replica is expected to be incomplete. If another owner's GC threshold exceeds
// its low watermark, that is therefore no sign of data loss.
func (t *Table) isBeingStreamed(part antientropy.GroupPartition) (bool, error) {
	snap := t.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Number == 0 || part.Partition >= snap.Epoch.Partitions() {
		return false, nil
	}
	markers, err := t.opts.Store.TransferLog().Completed()
	if err != nil {
		return false, err
	}
	return transfer.ReplicaStateOf(
		snap.Epoch, t.opts.Self, part.Partition, part.Group, snap.DistinctQuorums(), markers,
	) == transfer.ReplicaIncoming, nil
}

// raiseGCThreshold raises the tombstone GC threshold of replicas that are still being streamed to
// this node. The replicas then reject deleted versions whose tombstones other owners have purged.
// It does not change their low watermarks.
func (t *Table) raiseGCThreshold(
	ctx context.Context, parts func(bits int) []antientropy.GroupPartition, gcThreshold causal.HLC,
) error {
	return t.updateSelected(ctx, parts, func(_ antientropy.GroupPartition, c *storage.Watermarks) {
		if !c.Rebuilding {
			c.GCThreshold = max(c.GCThreshold, gcThreshold)
		}
	})
}
