package storage

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"
)

// This file is the commit pipeline. A structure that is derived from the items has one line in each
// stage that concerns it:
//
//  1. itemTable.stage notes in the batch what the change of one item means for the structure.
//  2. stageDerived turns those notes into records, once for the whole batch.
//  3. beforeVisible invalidates the caches that must never lag behind Pebble.
//  4. writeToLog or writeAsTables hands the batch to Pebble, which makes it visible.
//  5. afterVisible updates the in-memory state, and calls forgetBucket if the batch drops a bucket.
//
// A structure that is stored also has a row in keyPrefixes. A batch with droppedLeaves removes items
// without stage 1. A structure must either handle that, or name the leaves that it needs in leavesToRead.

// applyAndPublish runs the pipeline around write, which must hand b to Pebble. The caller must hold
// the latches of all items in b.
func (e *engine) applyAndPublish(b *batch, write func() error) error {
	if err := e.stageDerived(b); err != nil {
		return err
	}
	e.beforeVisible(b)
	err := write()
	e.afterVisible(b, err)
	return err
}

// stageDerived adds the records of the derived structures to b.
func (e *engine) stageDerived(b *batch) error {
	return errors.Join(
		e.stageLeaves(b), // and the backup journal
		e.stageLeafLog(b),
		e.stageSummaries(b),
		b.stagePurgeChanges(),
		b.stageIndexCounts(),
	)
}

// beforeVisible removes from the caches what b is about to change. afterVisible must follow.
func (e *engine) beforeVisible(b *batch) {
	e.beginLeafWrites(b)
	if len(e.cache.shards) > 0 {
		e.cache.beginWrite(b)
	}
	e.deadCache.beginWrite(b)
	if b.droppedBucket != nil {
		e.deadCache.dropBucket(*b.droppedBucket)
	}
	for gaps, written := range b.indexWrites {
		gaps.beginWrite(b, written)
	}
}

// writeToLog writes b through the write-ahead log, without waiting for the fsync. The backup log
// segment and the hint totals change under locks of their own, which must cover the write.
func (e *engine) writeToLog(b *batch, sync bool) error {
	e.l0.countWrite(b.Len())
	return e.segments.applyInSegment(b, func() error {
		return e.hintTotals.applyWithTotals(b, func() error {
			if sync {
				return dbOf(e).ApplyNoSyncWait(batchOf(b), pebble.Sync)
			}
			return dbOf(e).Apply(batchOf(b), pebble.NoSync)
		})
	})
}

// writeAsTables ingests b as SSTables. b must satisfy canIngest, so it changes no hint totals.
func (e *engine) writeAsTables(b *batch) error {
	paths, err := e.writeTables(b)
	if err != nil {
		return err
	}
	defer e.expectLogRotation()()
	return e.segments.applyInSegment(b, func() error { return dbOf(e).Ingest(context.Background(), paths) })
}

// afterVisible ends what beforeVisible began. Unless the write failed with err, it then updates the
// other in-memory structures.
func (e *engine) afterVisible(b *batch, err error) {
	for gaps := range b.indexWrites {
		gaps.endWrite(b)
	}
	e.deadCache.endWrite(b)
	if b.droppedBucket != nil {
		e.deadCache.dropBucket(*b.droppedBucket) // again, for the queries that began since beforeVisible
	}
	e.addToKeyFilter(b)
	if len(e.cache.shards) > 0 {
		e.cache.endWrite(b, err != nil)
	}
	if err != nil {
		return
	}
	if b.droppedBucket != nil {
		e.forgetBucket(*b.droppedBucket)
	}
	for _, r := range b.droppedLeaves {
		e.measurements.invalidate(r, nil)
	}
	e.publishLeaves(b)
	e.endLeafWrites(b)
	e.purgeQueue.publish(b)
	e.lastWrites.publish(b)
	b.publishIndexCounts()
	for _, c := range b.promiseChanges {
		c.filterCounter.Add(c.delta)
	}
}

// forgetBucket removes a bucket from the in-memory structures once its drop is visible. The caches
// that beforeVisible invalidates have already forgotten it. The caller must hold all item latches.
func (e *engine) forgetBucket(bucket uint64) {
	e.merkleLeaves.drop(bucket)
	e.measurements.invalidate(LeafRange{Bucket: bucket, Last: LeafCount - 1}, nil)
	e.purgeQueue.dropBucket(bucket)
}
