package storage

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/starling-db/starling/causal"
)

// schedulePurge records that Merkle leaf k may have data to garbage-collect once
// WatermarkStore.purgeCutoff reaches the given timestamp. A timestamp of 1 means as soon as
// possible, and 0 schedules nothing. The schedule lets Purge skip all other leaves. It is not
// persisted, so every leaf is scanned once after a restart.
func (t *purgeQueue) schedulePurge(k leafID, at causal.HLC) {
	if at == 0 {
		return
	}
	sh := &t.shards[k.leaf%64]
	sh.mu.Lock()
	defer sh.mu.Unlock()
	if sh.purgeableAt == nil {
		sh.purgeableAt = make(map[leafID]causal.HLC)
	}
	if old, ok := sh.purgeableAt[k]; !ok || at < old {
		sh.purgeableAt[k] = at
	}
}

// takeDuePurges removes the leaves that satisfy isDue from the purge schedule and returns them in
// order. It locks one shard at a time, and evaluates isDue on a copy so that writers block only
// briefly.
func (t *purgeQueue) takeDuePurges(isDue func(leafID, causal.HLC) bool) []leafID {
	var out []leafID
	for i := range t.shards {
		sh := &t.shards[i]
		sh.mu.RLock()
		all := maps.Clone(sh.purgeableAt)
		sh.mu.RUnlock()
		maps.DeleteFunc(all, func(k leafID, at causal.HLC) bool { return !isDue(k, at) })
		sh.mu.Lock()
		for k := range all {
			out = append(out, k)
			delete(sh.purgeableAt, k)
		}
		sh.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b leafID) int {
		return cmp.Or(cmp.Compare(a.bucket, b.bucket), cmp.Compare(a.leaf, b.leaf))
	})
	return out
}

// Purger garbage-collects tombstones, causal histories and expired values once the tombstone GC
// threshold has passed them.
type Purger struct {
	engine     *engine
	items      *itemTable
	promises   *promiseTable
	watermarks *WatermarkStore
}

// BucketLookup returns a bucket's replication group and conflict policy. The group is zero if the
// bucket is unknown or dropped.
type BucketLookup func(bucket uint64) (group int, policy causal.Policy)

// PurgeStats is the result of Purge.
type PurgeStats struct {
	LeavesScanned int // Merkle leaves whose items were scanned
	PurgedItems   int // items rewritten or removed
	RemovedItems  int // items removed entirely
}

// Purge removes tombstones, causal history and expired values that are older than their partition's
// tombstone GC threshold. It latches and rewrites one item at a time. It also removes redundant
// Paxos promises. Removals are not synced; data that reappears after a crash is purged again. Calls
// must not overlap.
//
// Purge skips unknown and dropped buckets.
// Purge periodically passes the number of bytes read to throttle, which may block.
func (p *Purger) Purge(
	ctx context.Context, buckets BucketLookup, throttle func(bytes int) error,
) (PurgeStats, error) {
	if err := p.engine.enterOp(); err != nil {
		return PurgeStats{}, err
	}
	defer p.engine.ops.exit()
	if err := p.promises.purge(ctx); err != nil {
		return PurgeStats{}, err
	}
	if len(p.watermarks.table.Load().byPartition) == 0 {
		return PurgeStats{}, nil
	}
	due := func(k leafID, at causal.HLC) bool {
		group, _ := buckets(k.bucket)
		return group > 0 && at <= p.watermarks.purgeCutoff(p.watermarks.For(group, k.token()))
	}
	var stats PurgeStats
	leaves := p.engine.purgeQueue.takeDuePurges(due)
	for i, k := range leaves {
		if err := p.purgeLeaf(ctx, k, buckets, &stats, throttle); err != nil {
			for _, remaining := range leaves[i:] {
				p.engine.purgeQueue.schedulePurge(remaining, 1)
			}
			return stats, err
		}
		stats.LeavesScanned++
	}
	return stats, nil
}

// token returns the first token in the leaf.
func (k leafID) token() uint64 { return uint64(k.leaf) << (64 - LeafBits) }

// purgeLeaf purges the items of one Merkle leaf and schedules its next purge.
func (p *Purger) purgeLeaf(
	ctx context.Context, k leafID, buckets BucketLookup, stats *PurgeStats, throttle func(int) error,
) error {
	keys, next, err := p.findPurgeableKeys(ctx, k, buckets, throttle)
	if err != nil {
		return err
	}
	p.engine.purgeQueue.schedulePurge(k, next)
	for _, key := range keys {
		if err := p.purgeItem(ctx, key, buckets, stats); err != nil {
			return err
		}
	}
	return nil
}

// findPurgeableKeys returns the keys of a leaf's items that can be purged now, and the earliest
// time at which more data becomes purgeable.
func (p *Purger) findPurgeableKeys(
	ctx context.Context, k leafID, buckets BucketLookup, throttle func(int) error,
) (keys [][]byte, next causal.HLC, err error) {
	group, policy := buckets(k.bucket)
	watermarks := p.watermarks.For(group, k.token())
	before := p.watermarks.purgeCutoff(watermarks)
	r := LeafRange{Bucket: k.bucket, First: int(k.leaf), Last: int(k.leaf)}
	err = p.engine.forEachItemInLeaves(ctx, p.engine.db, r, throttle, func(key, value []byte) {
		r, err := decodeRecord(key, value)
		if err != nil {
			return // reads of the item report the corruption
		}
		remaining, changed := policy.Purge(r.state, watermarks.GCThreshold, before)
		if changed {
			keys = append(keys, slices.Clone(key))
		}
		if at := remaining.PurgeableAt(); at != 0 && (next == 0 || at < next) {
			next = at
		}
	})
	return keys, next, err
}

// purgeItem reloads one item under its latch and purges it. If the item has undelivered hints, the
// purge is postponed.
func (p *Purger) purgeItem(ctx context.Context, dbKey []byte, buckets BucketLookup, stats *PurgeStats) error {
	key, err := DecodeKey(dbKey)
	if err != nil {
		return nil
	}
	// Look up the bucket again, because its replication group may have changed during the scan.
	group, policy := buckets(key.Bucket)
	stripe := stripeIndex(key.Token)
	if err := p.engine.lockStripes(ctx, stripe); err != nil {
		return err
	}
	defer p.engine.stripes.unlock(stripe)
	it, err := p.items.load(key, p.engine.read)
	if errors.As(err, new(*CorruptRecordError)) || err == nil && !it.exists {
		return nil
	}
	if err != nil {
		return err
	}
	watermarks := p.watermarks.For(group, key.Token)
	remaining, changed := policy.Purge(it.old.state, watermarks.GCThreshold, p.watermarks.purgeCutoff(watermarks))
	if watermarks.Rebuilding || len(it.old.hintTargets) > 0 {
		p.engine.purgeQueue.schedulePurge(leafIDForItem(dbKey), 1)
		return nil
	}
	if !changed {
		return nil
	}
	it.new.state = remaining
	if _, err := p.items.writeItem(it, nil, len(remaining.Versions) == 0, false); err != nil {
		return err
	}
	stats.PurgedItems++
	if len(remaining.Versions) == 0 {
		stats.RemovedItems++
	}
	return nil
}

// NumScheduledLeaves returns the number of Merkle leaves that are scheduled for a purge, now or
// later.
func (p *Purger) NumScheduledLeaves() (n int) {
	for i := range p.engine.purgeQueue.shards {
		sh := &p.engine.purgeQueue.shards[i]
		sh.mu.RLock()
		n += len(sh.purgeableAt)
		sh.mu.RUnlock()
	}
	return n
}

// purgeQueue holds the earliest time at which each Merkle leaf may have data to purge.
type purgeQueue struct {
	shards [64]struct {
		mu          sync.RWMutex
		purgeableAt map[leafID]causal.HLC
	}
}

// publish updates the schedule after b has become visible.
func (t *purgeQueue) publish(b *batch) {
	if b.droppedBucket != nil {
		t.takeDuePurges(func(k leafID, _ causal.HLC) bool { return k.bucket == *b.droppedBucket })
	}
	for i := range b.recordChanges {
		t.schedulePurge(leafIDForItem(b.recordChanges[i].key()), b.recordChanges[i].purgeableAt)
	}
}
