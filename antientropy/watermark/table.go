// Package watermark maintains the watermarks of a node's replicas. Each replica has:
//   - A low watermark. The replica has every write up to this timestamp.
//   - A GC threshold. Tombstones below this timestamp may be purged.
//   - A flag that records whether the replica is being rebuilt.
//
// Watermarks must never cover data that the replica lacks. They are therefore raised only after the
// data is durable, and cleared before the data is dropped. Watermark rounds, rebuilds, rollback
// detection and range streaming all update watermarks through Table. Guard serializes these updates
// with each other and with the creation of replication groups.
//
// If an owner dropped a partition before clearing its watermarks, other replicas would interpret the
// missing items as deletes.
package watermark

import (
	"context"
	"errors"
	"log/slog"
	"math/bits"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Options holds the dependencies of a Table.
type Options struct {
	Self     ring.NodeID
	Store    *storage.Store
	Clock    *causal.Clock
	Metadata *metadata.Manager // provides the cluster metadata
	Guard    *Guard            // the lock that serializes watermark updates
	// OnStale is called before a stale replica is marked as rebuilding. The cause may be a disk rollback that no peer
	// has detected.
	OnStale func() error
	// Stopping is canceled when the node starts to shut down.
	Stopping context.Context
	Logger   *slog.Logger
}

// Table reads and updates the watermarks of the local replicas. It is safe for concurrent use.
type Table struct {
	opts Options
	// rebuildWake signals that a replica may need rebuilding. It has capacity 1.
	rebuildWake chan struct{}
	// servingSince is when this node started serving, or nil before that.
	servingSince atomic.Pointer[time.Time]
}

// NewTable returns a Table for the watermarks in o.Store.
func NewTable(o Options) *Table { return &Table{opts: o, rebuildWake: make(chan struct{}, 1)} }

// RebuildNeeded returns a channel that receives a value when a replica may need rebuilding.
func (t *Table) RebuildNeeded() <-chan struct{} { return t.rebuildWake }

// WakeRebuild wakes the loop that rebuilds replicas, which waits on RebuildNeeded. It does not
// block.
func (t *Table) WakeRebuild() { workers.Notify(t.rebuildWake) }

// Get returns this node's watermarks for a partition.
func (t *Table) Get(p antientropy.GroupPartition) storage.Watermarks {
	return t.opts.Store.WatermarksFor(p.Group, uint64(p.Partition)<<(64-t.PartitionBits()))
}

// PartitionBits returns log2 of the current number of partitions.
func (t *Table) PartitionBits() int { return PartitionBits(t.opts.Metadata.Snapshot().Epoch) }

// PartitionBits returns log2 of the epoch's number of partitions.
func PartitionBits(e *ring.Epoch) int { return bits.TrailingZeros(uint(e.Partitions())) }

// LocalPartitions returns the partitions that this node owns, will own after the current rebalance,
// or has watermarks for.
func (t *Table) LocalPartitions() []antientropy.GroupPartition {
	if !t.opts.Metadata.Snapshot().Bootstrapped() {
		return nil
	}
	epoch := t.opts.Metadata.Epoch()
	var out []antientropy.GroupPartition
	for _, group := range t.opts.Metadata.Snapshot().Groups() {
		for p := range epoch.Partitions() {
			if epoch.IsOwner(p, group, t.opts.Self) {
				out = append(out, antientropy.GroupPartition{Group: group, Partition: p})
			}
		}
	}
	owned := make(map[antientropy.GroupPartition]bool, len(out))
	for _, p := range out {
		owned[p] = true
	}
	for _, c := range t.opts.Store.WatermarkStore().AllForPartitionBits(t.PartitionBits()) {
		if p := (antientropy.GroupPartition{Group: c.Group, Partition: c.Partition}); !owned[p] {
			out = append(out, p)
		}
	}
	return out
}

// SetRebuilding marks a replica as rebuilding and clears its low watermark and settled time. It keeps
// the highest known GC threshold.
func SetRebuilding(watermarks *storage.Watermarks, gcThreshold causal.HLC) {
	watermarks.LowWatermark, watermarks.Settled = 0, 0
	watermarks.GCThreshold = max(watermarks.GCThreshold, gcThreshold)
	watermarks.Rebuilding = true
}

var errNotBootstrapped = errors.New("this node is not in a cluster yet")

// Update applies the callback to the watermarks of each partition and persists the changes. Calls
// are serialized, and the callback runs with the watermark lock (Guard) held.
func (t *Table) Update(
	ctx context.Context, parts []antientropy.GroupPartition,
	update func(antientropy.GroupPartition, *storage.Watermarks),
) error {
	return t.updateSelected(ctx, func(int) []antientropy.GroupPartition { return parts }, update)
}

// UpdateUnlessRingSplit is like Update, but does nothing unless the ring still has 2^bits partitions.
// Splitting the ring into more partitions renumbers them, which would invalidate the partition
// numbers that the caller passed.
func (t *Table) UpdateUnlessRingSplit(
	ctx context.Context, parts []antientropy.GroupPartition, bits int,
	update func(antientropy.GroupPartition, *storage.Watermarks),
) error {
	return t.updateSelected(ctx, func(currentBits int) []antientropy.GroupPartition {
		if currentBits != bits {
			return nil
		}
		return parts
	}, update)
}

// updateSelected is like Update, but gets the list of partitions from a callback. The callback's
// argument is log2 of the ring's current number of partitions.
func (t *Table) updateSelected(
	ctx context.Context, parts func(bits int) []antientropy.GroupPartition,
	update func(antientropy.GroupPartition, *storage.Watermarks),
) error {
	if !t.opts.Metadata.Snapshot().Bootstrapped() {
		return errNotBootstrapped
	}
	bits := t.PartitionBits()
	select {
	case t.opts.Guard.sem <- struct{}{}:
		defer func() { <-t.opts.Guard.sem }()
	case <-ctx.Done():
		return ctx.Err()
	}
	var changed []storage.Watermarks
	for _, p := range parts(bits) {
		token := uint64(p.Partition) << (64 - bits)
		c := t.opts.Store.WatermarksFor(p.Group, token)
		c.Group, c.Partition = p.Group, p.Partition
		before := c
		update(p, &c)
		// The caller may have chosen to clear the partition before an epoch gave it back to this node.
		if epoch := t.opts.Metadata.Epoch(); c.Void < before.Void &&
			epoch.IsOwner(epoch.PartitionOf(ring.Token(token)), p.Group, t.opts.Self) {
			c.Void = before.Void
		}
		if c != before {
			if invariants.Enabled {
				assertTransition(before, c)
			}
			changed = append(changed, c)
		}
	}
	return t.opts.Store.WatermarkStore().Set(ctx, bits, changed)
}

// MarkServing records the time at which this node started serving.
func (t *Table) MarkServing() {
	now := t.opts.Clock.WallTime()
	t.servingSince.Store(&now)
}

// Lag returns the age of a partition's local low watermark. If there is none yet, it
// returns the time since the node started serving.
func (t *Table) Lag(p antientropy.GroupPartition) time.Duration {
	lowWatermark := t.Get(p).LowWatermark
	since := lowWatermark.Time()
	if lowWatermark == 0 {
		start := t.servingSince.Load()
		if start == nil {
			return 0
		}
		since = *start
	}
	return max(t.opts.Clock.WallTime().Sub(since), 0)
}
