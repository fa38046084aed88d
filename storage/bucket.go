package storage

import (
	"context"
	"errors"
	"fmt"
)

// dropHintBatchSize is the number of hints that DropBucket removes per batch.
const dropHintBatchSize = 10_000

// DropBucket durably removes all items of a bucket and their hints. The caller must have stopped
// all writes to the bucket. Writes to other buckets block while DropBucket scans the hints. An
// error or a crash can leave the bucket partly removed; call DropBucket again in that case.
func (s *Store) DropBucket(ctx context.Context, bucket uint64) error {
	if err := s.engine.lockStripes(ctx, leafMaintenanceStripe); err != nil {
		return err
	}
	defer s.engine.stripes.unlock(leafMaintenanceStripe)
	all := make([]int, stripeCount)
	for i := range all {
		all[i] = i
	}
	// Lock every item stripe. Otherwise a writer that read a record before the drop could write it
	// back afterward. A writer could also resize a record while its hint is being removed, and the
	// drop would then release the wrong amount of hint quota.
	hadItems := false
	err := s.engine.commitSync(ctx, func() (c *inFlightCommit, err error) {
		c, hadItems, err = s.applyDrop(ctx, bucket, all)
		return c, err
	}, all...)
	s.conflicts.dropBucket(bucket)
	if err != nil || !hadItems {
		return err
	}
	if err := s.engine.enterOp(); err != nil {
		return err
	}
	defer s.engine.ops.exit()
	// Pebble deletes fully covered SSTables only after the range tombstone is flushed. Without an
	// explicit flush, an idle store would never reclaim the space.
	if _, err := s.engine.db.AsyncFlush(); err != nil {
		return s.engine.fail(fmt.Errorf("failed to flush the memtable: %w", err))
	}
	return nil
}

// applyDrop removes a bucket's items, and then its hints. The order matters if the node crashes in
// between: a hint without an item is harmless (see HintStore.deleteOrphan), but an item stored for
// another node would never be handed off without its hint. hadItems reports whether there was
// anything to remove.
func (s *Store) applyDrop(
	ctx context.Context, bucket uint64, indexes []int,
) (c *inFlightCommit, hadItems bool, err error) {
	b := s.engine.newBatch()
	b.invalidatesWholeCache, b.droppedBucket = true, &bucket
	for _, start := range [][]byte{
		bucketPrefix(itemPrefix, bucket), bucketPrefix(leafPrefix, bucket), bucketPrefix(quarantineIndexPrefix, bucket),
		bucketPrefix(quarantinePrefix, bucket), bucketPrefix(summaryPrefix, bucket),
		bucketPrefix(indexEntryPrefix, bucket), bucketPrefix(purgeQueuePrefix, bucket),
	} {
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
	err = s.engine.forEachRecord([]byte{hintPrefix}, []byte{hintPrefix + 1}, func(key, value []byte) (bool, error) {
		hint, err := decodeHintKey(key)
		// An undecodable key belongs to no bucket; HintStore.List reports it.
		if err != nil || hint.Key.Bucket != bucket {
			return true, ctx.Err()
		}
		if b.Count() >= dropHintBatchSize {
			full := b
			b = s.engine.newBatch()
			if _, err := s.engine.apply(full, false, indexes...); err != nil {
				return false, err
			}
		}
		if h, err := decodeHint(key, value); err == nil {
			s.items.hintUsage.apply(hintUsageDelta{target: h.Target, numHints: -1, bytes: -h.QuotaUsedBytes})
		}
		return true, b.Delete(key, nil)
	})
	// Sync even if the batch is empty, because earlier removals may not be durable yet.
	if b.Empty() {
		err = errors.Join(err, b.LogData(nil, nil))
	}
	// Apply the batch even after an error, because the in-memory hint and quarantine totals already
	// reflect its removals.
	c, applyErr := s.engine.apply(b, true, indexes...)
	return c, hadItems, errors.Join(err, applyErr)
}
