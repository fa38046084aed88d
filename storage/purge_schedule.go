package storage

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// purgeQueue is the in-memory summary of the purge queue. It lets a pass skip the shards in which
// nothing is due, and seek past the Pebble tombstones of the entries that earlier passes removed.
type purgeQueue struct {
	mu      sync.Mutex
	buckets map[uint64]*bucketSchedule
	// visiting is the shard that Purge is reading. nextHead is the earliest due time scheduled in
	// that shard since the visit began. It covers the entries that the visit's iterators missed.
	visiting purgeShard
	nextHead causal.HLC
	// discardHorizon is the highest due time that Purger.Discard may have passed.
	discardHorizon atomic.Uint64
}

type bucketSchedule struct {
	// heads has, for each shard that may have entries, a time at or before its first entry.
	heads map[uint16]causal.HLC
	// discardHeads is like heads, for the entries that Purger.Discard has yet to examine.
	discardHeads map[uint16]causal.HLC
	// numEntries is an estimate, because a crash loses its changes since the last pass, and writers do
	// not check whether an entry exists. The error disappears whenever the bucket's queue drains.
	numEntries int64
	// sample is the latest sample that Store.DeletedItems took of the entries.
	sample purgeSample
}

// publish applies the queue changes of b. The batch must already be visible; otherwise a visit could
// both miss an entry and discard its due time.
func (q *purgeQueue) publish(b *batch) {
	if b.droppedQueueShard != nil {
		q.dropShard(*b.droppedQueueShard)
	}
	if len(b.purgeChanges) == 0 {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	for _, c := range b.purgeChanges {
		shard := c.shard()
		if !c.remove {
			s := q.scheduleLocked(shard, c.due)
			s.numEntries++
			if c.forDiscard {
				s.discardHeads[shard.index] = earlierDue(s.discardHeads[shard.index], c.due)
			}
		} else if s := q.buckets[shard.bucket]; s != nil {
			s.numEntries--
		}
	}
}

// dropBucket discards the schedule of a bucket whose drop is visible.
func (q *purgeQueue) dropBucket(bucket uint64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.buckets, bucket)
}

// dropShard discards the schedule of a shard whose entries were deleted without being counted. It assumes
// that the shard had the average number.
func (q *purgeQueue) dropShard(shard purgeShard) {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.buckets[shard.bucket]
	if s == nil || s.heads[shard.index] == 0 {
		return
	}
	numShards := int64(len(s.heads))
	s.numEntries -= (s.numEntries + numShards/2) / numShards
	delete(s.heads, shard.index)
	delete(s.discardHeads, shard.index)
	if len(s.heads) == 0 {
		delete(q.buckets, shard.bucket)
	}
}

// head returns a time at or before the shard's first entry, or zero if it has none.
func (q *purgeQueue) head(shard purgeShard) causal.HLC {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s := q.buckets[shard.bucket]; s != nil {
		return s.heads[shard.index]
	}
	return 0
}

// schedule records that e is in the queue.
func (q *purgeQueue) schedule(e purgeEntry) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.scheduleLocked(e.shard(), e.due)
}

func (q *purgeQueue) scheduleLocked(shard purgeShard, due causal.HLC) *bucketSchedule {
	s := q.buckets[shard.bucket]
	if s == nil {
		s = &bucketSchedule{heads: make(map[uint16]causal.HLC), discardHeads: make(map[uint16]causal.HLC)}
		q.buckets[shard.bucket] = s
	}
	s.heads[shard.index] = earlierDue(s.heads[shard.index], due)
	if shard == q.visiting {
		q.nextHead = earlierDue(q.nextHead, due)
	}
	return s
}

// beginVisit returns the shard's head. Before it calls endVisit, the caller must schedule the first
// entry that it leaves in the shard. A visit that fails needs no endVisit.
func (q *purgeQueue) beginVisit(shard purgeShard) causal.HLC {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.visiting = shard
	q.nextHead = 0
	if s := q.buckets[shard.bucket]; s != nil {
		return s.heads[shard.index]
	}
	return 0
}

// endVisit advances the head of the visited shard.
func (q *purgeQueue) endVisit() {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.buckets[q.visiting.bucket]
	if s == nil {
		return // the bucket was dropped
	}
	if q.nextHead != 0 {
		s.heads[q.visiting.index] = q.nextHead
		return
	}
	delete(s.heads, q.visiting.index)
	if len(s.heads) == 0 {
		delete(q.buckets, q.visiting.bucket)
	}
}

// takeDiscardHead returns the time at which Purger.Discard must resume in a shard, or zero, and forgets
// it. The caller must pass the first entry that it leaves unexamined to scheduleDiscard.
func (q *purgeQueue) takeDiscardHead(shard purgeShard) causal.HLC {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.buckets[shard.bucket]
	if s == nil {
		return 0
	}
	head := s.discardHeads[shard.index]
	delete(s.discardHeads, shard.index)
	if head == 0 || s.heads[shard.index] == 0 {
		return 0
	}
	return max(head, s.heads[shard.index]) // skips the entries that Purge has deleted
}

// scheduleDiscard makes Purger.Discard examine a shard's entries from the given time, unless it is zero.
func (q *purgeQueue) scheduleDiscard(shard purgeShard, due causal.HLC) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if s := q.buckets[shard.bucket]; s != nil && due != 0 {
		s.discardHeads[shard.index] = earlierDue(s.discardHeads[shard.index], due)
	}
}

// rewindDiscards makes Purger.Discard examine every entry that is due after the given time.
func (q *purgeQueue) rewindDiscards(after causal.HLC) {
	for bucket, s := range q.all {
		for index, head := range s.heads {
			q.scheduleDiscard(purgeShard{bucket, index}, max(head, after+1))
		}
	}
}

// copySchedule returns a copy of a bucket's schedule, which is empty if the bucket has no entries.
func (q *purgeQueue) copySchedule(bucket uint64) bucketSchedule {
	q.mu.Lock()
	defer q.mu.Unlock()
	s := q.buckets[bucket]
	if s == nil {
		return bucketSchedule{}
	}
	return bucketSchedule{
		heads: maps.Clone(s.heads), discardHeads: maps.Clone(s.discardHeads),
		numEntries: max(s.numEntries, 0), sample: s.sample,
	}
}

// all yields a copy of each bucket's schedule, in order. It locks out writers for one copy at a time.
func (q *purgeQueue) all(yield func(uint64, bucketSchedule) bool) {
	q.mu.Lock()
	buckets := slices.Collect(maps.Keys(q.buckets))
	q.mu.Unlock()
	slices.Sort(buckets)
	for _, bucket := range buckets {
		if !yield(bucket, q.copySchedule(bucket)) {
			return
		}
	}
}

// PurgeBacklog describes the garbage that a store has yet to purge. It omits items with undelivered
// hints, unless they have a value with a TTL.
type PurgeBacklog struct {
	// Entries is the approximate number of queued items, including values that have not expired yet.
	Entries int64
	// OldestDue is at or before the time at which the oldest queued item became, or will become,
	// garbage. It is zero if nothing is queued.
	OldestDue causal.HLC
	// Migrating is set while the queue is incomplete. See Purger.Migrate.
	Migrating bool
}

// Backlog returns the state of the purge queue. It does not read the disk.
func (p *Purger) Backlog() PurgeBacklog {
	backlog := PurgeBacklog{Migrating: p.migrating.Load()}
	for _, s := range p.engine.purgeQueue.all {
		backlog.Entries += s.numEntries
		for _, head := range s.heads {
			backlog.OldestDue = earlierDue(backlog.OldestDue, head)
		}
	}
	return backlog
}

// NumScheduledLeaves estimates the number of Merkle leaves that have items to purge, now or later.
func (p *Purger) NumScheduledLeaves() (n int) {
	for _, s := range p.engine.purgeQueue.all {
		n += int(min(s.numEntries, int64(len(s.heads))*leavesPerPurgeShard))
	}
	return n
}
