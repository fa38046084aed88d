package storage

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// Purger garbage-collects tombstones, causal histories and expired values once the tombstone GC
// threshold has passed them. It finds them through the purge queue (see purge_queue.go).
type Purger struct {
	engine     *engine
	items      *itemTable
	promises   *promiseTable
	watermarks *WatermarkStore
	trees      *MerkleTrees

	// buckets is the argument of the latest Purge. Scrubs purge nothing until it is set.
	buckets   atomic.Pointer[BucketLookup]
	migrating atomic.Bool
	// numPurged and numRemoved count the items that no PurgeStats has reported yet.
	numPurged, numRemoved atomic.Int64
	savedCounts           []byte // the body of the record under purgeCountsKey
	discard               discardState
	expiredKeys           atomic.Pointer[map[uint64]ExpiredKeys]
	valuesCountedUpTo     causal.HLC // the latest expiration time of the values in expiredKeys
}

// BucketLookup returns a bucket's replication group and conflict policy. The group is zero if the
// bucket is unknown or dropped.
type BucketLookup func(bucket uint64) (group int, policy causal.Policy)

// PurgeStats is the result of Purge. The item counts include the work of scrubs since
// the previous call.
type PurgeStats struct {
	DueEntries   int // queue entries whose items were examined
	PurgedItems  int // items rewritten or removed
	RemovedItems int // items removed entirely
}

// Purge removes the queued tombstones, causal histories and expired values that are older than their
// partition's tombstone GC threshold. It also removes redundant Paxos promises. Removals are not
// synced; data that reappears after a crash is purged again. Calls must not overlap.
//
// Purge skips unknown and dropped buckets. It retains buckets, which must be safe for concurrent use
// and is called under item latches. After each batch, Purge passes the number of bytes read to
// throttle, which may block.
func (p *Purger) Purge(
	ctx context.Context, buckets BucketLookup, throttle func(bytes int) error,
) (stats PurgeStats, err error) {
	if err := p.engine.enterOp(); err != nil {
		return stats, err
	}
	defer p.engine.ops.exit()
	p.buckets.Store(&buckets)
	if err := p.promises.purge(ctx); err != nil {
		return stats, err
	}
	err = p.purgeDueShards(ctx, &stats, throttle)
	stats.PurgedItems = int(p.numPurged.Swap(0))
	stats.RemovedItems = int(p.numRemoved.Swap(0))
	return stats, errors.Join(err, p.saveCounts())
}

func (p *Purger) purgeDueShards(ctx context.Context, stats *PurgeStats, throttle func(int) error) error {
	for bucket, schedule := range p.engine.purgeQueue.all {
		for _, index := range slices.Sorted(maps.Keys(schedule.heads)) {
			shard := purgeShard{bucket, index}
			limit := p.visitLimit(shard)
			if schedule.heads[index] > limit {
				continue
			}
			if err := p.purgeShard(ctx, shard, limit, stats, throttle); err != nil {
				return err
			}
		}
	}
	return nil
}

// visitLimit returns the due time up to which a pass reads a shard: the highest purge cutoff of its
// partitions. A shard without items is read to its end, because the node may no longer own it and
// would then never have a cutoff for it.
func (p *Purger) visitLimit(shard purgeShard) (limit causal.HLC) {
	if !p.trees.HasItems([]uint64{shard.bucket}, shard.firstLeaf(), shard.lastLeaf()) {
		return causal.MaxHLC
	}
	leavesPerPartition := LeafCount >> p.watermarks.table.Load().partitionBits
	for leaf := shard.firstLeaf(); leaf <= shard.lastLeaf(); leaf += leavesPerPartition {
		limit = max(limit, p.ruleFor(leafID{shard.bucket, uint16(leaf)}).cutoff)
	}
	return limit
}

// token returns the first token in the leaf.
func (k leafID) token() uint64 { return uint64(k.leaf) << (64 - LeafBits) }

// purgeShard purges the items of a shard's entries up to limit, and advances the shard's head.
func (p *Purger) purgeShard(
	ctx context.Context, shard purgeShard, limit causal.HLC, stats *PurgeStats, throttle func(int) error,
) error {
	head := p.engine.purgeQueue.beginVisit(shard)
	for from := shard.appendKey(nil, head); from != nil; {
		entries, next, err := p.readDueEntries(from, shard.endKey(), limit)
		if err != nil {
			return err
		}
		stats.DueEntries += len(entries)
		if err := p.processEntries(ctx, entries, p.stageQueued, throttle); err != nil {
			return err
		}
		from = next
	}
	p.engine.purgeQueue.endVisit()
	return nil
}

// readDueEntries returns one batch of the due entries in [lower, upper), and the key at which to
// resume, or nil. It schedules the entries that it passes over, and the first one after limit.
func (p *Purger) readDueEntries(lower, upper []byte, limit causal.HLC) (due []purgeEntry, next []byte, err error) {
	err = p.engine.forEachValueSize(lower, upper, func(key []byte, _ int) (bool, error) {
		if len(due) == purgeBatchItems {
			next = slices.Clone(key)
			return false, nil
		}
		e, ok := decodePurgeEntry(key)
		if !ok {
			return true, nil
		}
		leaf := leafIDForItem(e.itemKey)
		ready := e.due <= p.ruleFor(leaf).cutoff || p.engine.merkleLeaves.get(leaf) == Leaf{}
		if ready && e.due <= limit {
			due = append(due, e)
		} else {
			p.engine.purgeQueue.schedule(e)
		}
		return e.due <= limit, nil
	})
	return due, next, err
}

// stageQueued purges the item of a queue entry. It either removes the entry or schedules it again.
func (p *Purger) stageQueued(b *batch, e purgeEntry, it *itemUpdate) error {
	rule := p.ruleFor(leafIDForItem(e.itemKey))
	times := it.old.queueTimes()
	if !times.has(e.due) {
		// The entry is stale or a retry, unless a write has removed it since it was read.
		key := e.dbKey()
		exists, err := p.engine.hasKeys(key, slices.Concat(key, []byte{0}))
		if err != nil || !exists {
			return err
		}
		b.movePurgeEntry(e.itemKey, e.due, 0)
	} else if e.due > rule.cutoff || times.purge == 0 { // the partition is rebuilding, or the item has hints
		p.engine.purgeQueue.schedule(e)
		return nil
	}
	if err := p.stagePurge(b, it, rule); err != nil {
		return err
	}
	if due := it.new.purgeDue(); due != 0 && due <= rule.cutoff {
		b.movePurgeEntry(e.itemKey, due, counterRetryTime(it.new.state, rule.cutoff))
	}
	return nil
}

// counterRetryTime handles the only state that outlives its due time, that of a deleted counter. It
// returns the time by which all of the counter's writers expire. If they already have, a concurrent
// increment keeps the counter alive, and the result is zero.
func counterRetryTime(s causal.State, cutoff causal.HLC) causal.HLC {
	const lifetime = causal.CounterWriterLifetime + causal.RetryWindow
	if at := causal.NewHLC(s.MaxHLC().Millis()+lifetime.Milliseconds(), 0); at > cutoff {
		return at
	}
	return 0
}
