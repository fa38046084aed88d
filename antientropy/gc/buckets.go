package gc

import (
	"context"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/storage"
)

// A dropped bucket's data is deleted twice. Writes that were admitted before the drop can still
// arrive after the first pass, so the second pass runs once they have timed out.
const (
	numDropPasses    = 2
	dropPollInterval = time.Second
	// metadataPurgeInterval is how often the node tries to purge dropped buckets from cluster
	// metadata.
	metadataPurgeInterval = 10 * time.Second
)

// ReaperOptions holds the dependencies of a BucketReaper.
type ReaperOptions struct {
	Store          *storage.Store
	Clock          *causal.Clock
	RequestTimeout time.Duration
	Logger         *slog.Logger
}

// Leadership selects the member that performs cluster-wide cleanup.
type Leadership interface {
	// IsFirstLiveMember reports whether this node is the first live member of the ring layout.
	IsFirstLiveMember() bool
}

// BucketReaper deletes dropped buckets: first their local data, and then their entries in the
// cluster metadata.
//
// The metadata manager calls IsBucketDeleted, so the reaper must be created before the manager.
// RunDataDeletion and RunMetadataPurge therefore take the manager as an argument.
type BucketReaper struct {
	opts ReaperOptions
	// progressByBucket holds the deletion progress of each dropped bucket, by bucket ID.
	progressByBucket atomic.Pointer[map[uint64]dropProgress]
}

// NewBucketReaper returns a BucketReaper that is idle until RunDataDeletion and RunMetadataPurge
// are called.
func NewBucketReaper(o ReaperOptions) *BucketReaper { return &BucketReaper{opts: o} }

// dropProgress tracks the deletion of one dropped bucket's local data.
type dropProgress struct {
	// completedPasses counts the completed deletion passes, up to numDropPasses.
	completedPasses int
	nextPassTime    time.Time // earliest time at which the next deletion pass may start
}

// RunDataDeletion deletes the local data of dropped buckets, including those dropped before a
// restart. It runs until ctx is done.
func (r *BucketReaper) RunDataDeletion(ctx context.Context, state *metadata.Manager) {
	var previous map[uint64]dropProgress
	var last *metadata.Snapshot
	pending := false
	for workers.Sleep(ctx, dropPollInterval) {
		now, snap := r.opts.Clock.WallTime(), state.Snapshot()
		if snap == last && !pending {
			continue
		}
		last, pending = snap, false
		buckets := make(map[uint64]dropProgress) // only buckets still listed in cluster metadata
		for _, id := range snap.DroppedBuckets() {
			b := previous[id]
			if b.completedPasses < numDropPasses && !now.Before(b.nextPassTime) {
				if err := r.opts.Store.DropBucket(ctx, id); err != nil {
					retrylog.Warn(r.opts.Logger, "failed to delete the data of a dropped bucket; will retry",
						"bucket", id, "error", err)
					b.nextPassTime = now.Add(dropPollInterval)
				} else {
					b.completedPasses++
					b.nextPassTime = now.Add(2 * r.opts.RequestTimeout)
				}
			}
			buckets[id] = b
			pending = pending || b.completedPasses < numDropPasses
		}
		r.progressByBucket.Store(&buckets)
		previous = buckets
	}
}

// RunMetadataPurge purges dropped buckets from cluster metadata. Only the first live member
// performs the purge. It runs until ctx is done.
func (r *BucketReaper) RunMetadataPurge(ctx context.Context, state *metadata.Manager, leader Leadership) {
	for workers.Sleep(ctx, metadataPurgeInterval) {
		// A node deletes a dropped bucket's data twice, two request timeouts apart, to catch writes
		// that were in flight. Most nodes have therefore finished with the buckets dropped before
		// upTo.
		upTo := causal.NewHLC(r.opts.Clock.WallTime().Add(-2*r.opts.RequestTimeout-metadataPurgeInterval).UnixMilli(), 0)
		if err := state.PruneOrphanBuckets(ctx); err != nil && ctx.Err() == nil {
			retrylog.Warn(r.opts.Logger, "failed to record that the local data of dropped buckets has been deleted", "error", err)
		}
		snap := state.Snapshot()
		if !snap.ShouldPurgeDropped(upTo) || !leader.IsFirstLiveMember() {
			continue
		}
		purgeCtx, cancel := context.WithTimeout(ctx, r.opts.RequestTimeout)
		numPurged, err := state.Catalog().PurgeDropped(purgeCtx, upTo)
		cancel()
		if err != nil {
			r.opts.Logger.Debug("dropped buckets cannot be purged from cluster metadata yet", "error", err)
		} else if numPurged > 0 {
			r.opts.Logger.Info("purged dropped buckets from cluster metadata", "buckets", numPurged)
		}
	}
}

// IsBucketDeleted reports whether all local data of a dropped bucket has been deleted.
func (r *BucketReaper) IsBucketDeleted(id uint64) bool {
	dropped := r.progressByBucket.Load()
	return dropped != nil && (*dropped)[id].completedPasses == numDropPasses
}
