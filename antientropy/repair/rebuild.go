package repair

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// rebuildBatchSize is the number of partitions that a rebuild syncs in one anti-entropy session,
// which bounds the work lost when a session fails.
const rebuildBatchSize = 32

// rebuildRetryInterval is how often unreachable owners are retried.
const rebuildRetryInterval = 5 * time.Second

// Rebuilder restores the local replicas that are marked as rebuilding.
type Rebuilder struct {
	opts     *Options
	sessions *Sessions // runs the anti-entropy sessions with the other owners
	progress rebuildProgress
	// refusedItems is true if either node rejected an item in the last session.
	refusedItems atomic.Bool
}

// NewRebuilder returns a Rebuilder that uses s to run anti-entropy sessions, and has the same
// options as s.
func NewRebuilder(s *Sessions) *Rebuilder { return &Rebuilder{opts: s.opts, sessions: s} }

// RebuildState tracks the running rebuilds for a ring of 2^PartitionBits partitions. It is reset
// when partitions are split, because a split renumbers them.
type RebuildState struct {
	PartitionBits int
	ByPartition   map[antientropy.GroupPartition]*antientropy.Rebuild
}

// Run restores the replicas that are marked as rebuilding by syncing with their other owners. It
// runs until ctx is done.
func (b *Rebuilder) Run(ctx context.Context) {
	state := new(RebuildState)
	b.Rebuild(ctx, state)
	for workers.SleepOrWake(ctx, rebuildRetryInterval, b.opts.Watermarks.RebuildNeeded()) {
		b.Rebuild(ctx, state)
	}
}

// Rebuild makes one pass over the rebuilding replicas. It syncs each replica with every reachable
// owner that the replica has not yet synced with. It then finishes the rebuilds that are complete.
func (b *Rebuilder) Rebuild(ctx context.Context, r *RebuildState) {
	defer b.sessions.runner.BeginRebuildPass()()
	epoch := b.opts.Metadata.Epoch()
	if bits := watermark.PartitionBits(epoch); r.ByPartition == nil || bits != r.PartitionBits {
		r.PartitionBits, r.ByPartition = bits, make(map[antientropy.GroupPartition]*antientropy.Rebuild)
	}
	state := r.ByPartition
	lost := b.opts.Metadata.Snapshot().LostNodes()
	groups := b.opts.Metadata.Snapshot().Groups()
	sources := make(map[ring.NodeID][]antientropy.GroupPartition)
	var unowned []antientropy.GroupPartition
	for _, c := range b.opts.Store.WatermarkStore().AllForPartitionBits(r.PartitionBits) {
		part := antientropy.GroupPartition{Group: c.Group, Partition: c.Partition}
		if !c.Rebuilding {
			delete(state, part)
			continue
		}
		if !slices.Contains(groups, c.Group) || !epoch.IsOwner(c.Partition, c.Group, b.opts.Self) {
			delete(state, part)
			unowned = append(unowned, part)
			continue
		}
		if state[part] == nil || state[part].GCThreshold() != c.GCThreshold {
			state[part] = antientropy.NewRebuild(c.GCThreshold)
		}
		for _, id := range rebuildSources(epoch, part, b.opts.Self, lost) {
			if state[part].NeedsSync(id) {
				sources[id] = append(sources[id], part)
			}
		}
	}
	b.progress.update(r)
	defer b.progress.update(r)
	if b.opts.Store.MerkleTrees().NeedsRecount() {
		return // until the Merkle hashes are recomputed from the items, they could hide differences
	}
	// A partition needs no rebuild if this node does not own it, or if its replication group has no
	// buckets. Clear the watermarks of such partitions.
	if len(unowned) > 0 {
		err := b.opts.Watermarks.UpdateUnlessRingSplit(ctx, unowned, r.PartitionBits,
			func(_ antientropy.GroupPartition, c *storage.Watermarks) {
				*c = storage.Watermarks{Group: c.Group, Partition: c.Partition}
			})
		if err != nil && ctx.Err() == nil {
			b.opts.Logger.Warn("failed to remove the watermarks of partitions that this node no longer owns",
				"error", err)
		}
	}
	for id, parts := range sources {
		for _, group := range groups {
			groupParts := slices.DeleteFunc(slices.Clone(parts),
				func(p antientropy.GroupPartition) bool { return p.Group != group })
			for batch := range slices.Chunk(groupParts, rebuildBatchSize) {
				if !b.opts.Members.FullyHealthy(id) {
					break
				}
				if err := b.rebuildFromOwner(ctx, id, group, batch, r); err != nil && ctx.Err() == nil {
					retrylog.Warn(b.opts.Logger, "failed to rebuild replicas from another owner",
						"with", b.opts.Members.Name(id), "partitions", len(batch), "error", err)
					break
				}
			}
		}
	}
	b.finishRebuilds(ctx, r)
}

var (
	errTreesUnverified = errors.New("the node is still verifying its Merkle trees")
	errRingChanged     = errors.New("the ring changed during the operation, so partition numbers may be out of date")
)

// rebuildFromOwner syncs the given partitions with one owner and records the progress in r.
func (b *Rebuilder) rebuildFromOwner(
	ctx context.Context, id ring.NodeID, group int, parts []antientropy.GroupPartition, r *RebuildState,
) error {
	defer b.opts.Budget.Stream.TrackWork()()
	epoch := b.opts.Peers.EpochNumber()
	before, startWatermarks, err := b.sessions.fetchWatermarks(ctx, id, parts)
	if err != nil {
		return err
	}
	scope := antientropy.Scope{Group: group, RebuildObserver: &b.progress}
	for _, p := range parts {
		scope.Partitions = append(scope.Partitions, p.Partition)
	}
	report, err := b.sessions.runner.Sync(ctx, id, scope)
	if err != nil {
		return err
	}
	b.refusedItems.Store(report.GetRefused() > 0)
	after, endWatermarks, err := b.sessions.fetchWatermarks(ctx, id, parts)
	if err == nil && (before.GetTreesSuspect() || after.GetTreesSuspect()) {
		return errTreesUnverified
	}
	if err != nil || after.GetProcess() != before.GetProcess() {
		// If the process ID changed, the owner restarted during the sync and may have lost data.
		// err is then nil, but no progress is recorded, so the next pass syncs again.
		return err
	}
	if b.opts.Peers.EpochNumber() != epoch || b.opts.Watermarks.PartitionBits() != r.PartitionBits {
		return errRingChanged
	}
	for i, p := range parts {
		start, end := startWatermarks[i], endWatermarks[i]
		switch {
		case slices.Contains(report.GetDoubtful(), uint32(p.Partition)):
		case end.GCThreshold > r.ByPartition[p].GCThreshold() && !end.Rebuilding:
			err := b.opts.Watermarks.UpdateUnlessRingSplit(ctx, []antientropy.GroupPartition{p}, r.PartitionBits,
				func(_ antientropy.GroupPartition, c *storage.Watermarks) {
					if c.Rebuilding {
						watermark.SetRebuilding(c, end.GCThreshold)
					}
				})
			if err != nil {
				return err
			}
			// The other owner's tombstone GC threshold is higher than the one that this rebuild
			// started with. Restart the rebuild with the higher threshold.
			b.opts.Watermarks.WakeRebuild()
		default:
			r.ByPartition[p].MarkSynced(id, start.LowWatermark, !start.Rebuilding && !end.Rebuilding)
			b.progress.OnPartitionSynced(p)
		}
	}
	return nil
}

// rebuildSources returns the owners from which self rebuilds a partition. During a rebalance, a
// current owner uses the other current owners, which have all the data, and a future owner uses the
// other future owners. Owners declared lost are excluded.
func rebuildSources(
	epoch *ring.Epoch, p antientropy.GroupPartition, self ring.NodeID, lost map[ring.NodeID]bool,
) []ring.NodeID {
	owners := epoch.Owners(p.Partition, p.Group)
	if !slices.Contains(owners, self) {
		owners = epoch.NextOwners(p.Partition, p.Group)
	}
	return slices.DeleteFunc(slices.Clone(owners), func(id ring.NodeID) bool { return id == self || lost[id] })
}

// finishRebuilds finds the replicas that have synced with all the required owners (see
// rebuildSources). It restores their watermarks, so that they count toward quorums again.
func (b *Rebuilder) finishRebuilds(ctx context.Context, state *RebuildState) {
	epoch := b.opts.Metadata.Epoch()
	if watermark.PartitionBits(epoch) != state.PartitionBits {
		return
	}
	lost := b.opts.Metadata.Snapshot().LostNodes()
	lowWatermarks := make(map[antientropy.GroupPartition][2]causal.HLC)
	var finished []antientropy.GroupPartition
	for p, r := range state.ByPartition {
		if lowWatermark, gcThreshold, ok := r.FinalWatermarks(rebuildSources(epoch, p, b.opts.Self, lost)); ok {
			lowWatermarks[p] = [2]causal.HLC{lowWatermark, gcThreshold}
			finished = append(finished, p)
		}
	}
	if len(finished) == 0 || !b.opts.ClockConfirmed() { // the end of a rebuild closes the current time
		return
	}
	maxWatermark := causal.HLC(0)
	for _, f := range lowWatermarks {
		maxWatermark = max(maxWatermark, f[0])
	}
	err := b.opts.Clock.Observe(maxWatermark)
	if err == nil {
		err = b.opts.Store.WatermarkStore().CloseTimestamp(ctx, maxWatermark)
	}
	if err == nil {
		err = b.opts.Watermarks.UpdateUnlessRingSplit(ctx, finished, state.PartitionBits,
			func(part antientropy.GroupPartition, c *storage.Watermarks) {
				if c.Rebuilding && c.GCThreshold == state.ByPartition[part].GCThreshold() {
					c.LowWatermark, c.GCThreshold, c.Rebuilding = lowWatermarks[part][0], lowWatermarks[part][1], false
				}
			})
	}
	if err != nil {
		if ctx.Err() == nil {
			b.opts.Logger.Warn("failed to mark rebuilt replicas as complete", "error", err)
		}
		return
	}
	b.opts.Logger.Info("finished rebuilding replicas", "partitions", len(finished))
	for _, p := range finished {
		delete(state.ByPartition, p)
	}
}
