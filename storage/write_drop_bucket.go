package storage

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// DropBucket durably removes all items of a bucket, and then their hints (see HintStore.dropBucket).
// The caller must have stopped all writes to the bucket. An error or a crash can leave the bucket
// partly removed; call DropBucket again in that case.
func (s *Store) DropBucket(ctx context.Context, bucket uint64) error {
	if err := s.engine.enterOp(); err != nil {
		return err
	}
	defer s.engine.ops.exit()
	// A restore can go to the last second before the drop, so that second's snapshot must precede the removal.
	if clock := s.engine.clock.Load(); clock != nil && s.segments.needsRotation(clock.Latest()) {
		s.segments.rotate(clock.Latest())
	}
	all := make([]int, stripeCount)
	for i := range all {
		all[i] = i
	}
	// Lock every item stripe. Otherwise a writer that read a record before the drop could write it
	// back afterward.
	hadItems := false
	var before *pebble.Snapshot
	err := s.engine.commitSync(ctx, func() (c *inFlightCommit, err error) {
		before = dbOf(s.engine).NewSnapshot()
		c, hadItems, err = s.applyDrop(bucket, all)
		return c, err
	}, all...)
	if err == nil {
		err = uncountDroppedPromises(s.promises, before, bucket)
	}
	if before != nil {
		err = errors.Join(err, before.Close())
	}
	s.conflicts.dropBucket(bucket)
	s.siblingReads.dropBucket(bucket)
	s.engine.overwrites.take(bucket)
	if err != nil {
		return err
	}
	if err := s.engine.dropLeafLog(ctx, bucket); err != nil {
		return err
	}
	if hadItems {
		// Pebble deletes fully covered SSTables only after the range tombstone is flushed, and the others
		// when it leaves L0.
		s.engine.l0.suspend()
		if err := s.engine.startFlush(); err != nil {
			return s.engine.fail(fmt.Errorf("failed to flush the memtable: %w", err))
		}
	}
	return s.hints.dropBucket(ctx, bucket)
}

// applyDrop removes a bucket's items. hadItems reports whether there was anything to remove.
func (s *Store) applyDrop(bucket uint64, indexes []int) (c *inFlightCommit, hadItems bool, err error) {
	b := s.engine.newBatch()
	b.invalidatesWholeCache, b.droppedBucket = true, &bucket
	for _, p := range keyPrefixes {
		if p.onDrop != deletedAsRange {
			continue
		}
		start := bucketPrefix(p.prefix, bucket)
		exists, err := s.engine.hasKeys(start, prefixEnd(start))
		if err == nil && exists {
			hadItems, err = true, b.DeleteRange(start, prefixEnd(start), nil)
		}
		if err != nil {
			return nil, false, errors.Join(err, b.Close())
		}
	}
	if err := s.promises.dropBucket(b, bucket); err != nil {
		return nil, false, errors.Join(err, b.Close())
	}
	s.quarantine.savedRecords.drop(bucket)
	s.Indexes().zeroCounts(b, bucket)
	// Sync even if the batch is empty, because earlier removals may not be durable yet.
	if b.Empty() {
		err = b.LogData(nil, nil)
	}
	// Apply the batch even after an error, because the in-memory quarantine totals already
	// reflect its removals.
	c, applyErr := s.engine.apply(b, true, indexes...)
	return c, hadItems, errors.Join(err, applyErr)
}
