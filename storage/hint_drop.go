package storage

import (
	"cmp"
	"context"
	"errors"
)

const (
	// dropHintBatchSize is the number of hints that dropOrphans examines per batch.
	dropHintBatchSize = 512
	// maxHintsScannedPerOrphan bounds the cost of finding a dropped bucket's hints in a backlog.
	maxHintsScannedPerOrphan = 4
)

// dropBucket deletes the hints of a bucket whose items are gone. Hints are ordered by time, so
// finding them takes a scan of their target's hints. If they are a small part of a backlog, they
// stay until hinted handoff reaches them or further drops make the scan worthwhile.
func (hs *HintStore) dropBucket(ctx context.Context, bucket uint64) error {
	totals := hs.engine.hintTotals.snapshot()
	for _, s := range hs.items.hintUsage.snapshot() {
		if _, hasHints := totals[hintTotalID{s.Target, bucket}]; !hasHints {
			continue
		}
		emptyBuckets := make(map[uint64]bool)
		orphans := int64(0)
		for id, total := range totals {
			if id.target != s.Target {
				continue
			}
			hasItems, err := hs.bucketHasItems(id.bucket)
			if err != nil {
				return err
			}
			if !hasItems {
				emptyBuckets[id.bucket] = true
				orphans += total.numHints
			}
		}
		if s.Items > max(maxScannedHints, orphans*maxHintsScannedPerOrphan) {
			continue
		}
		if err := hs.dropOrphans(ctx, s, emptyBuckets); err != nil {
			return err
		}
	}
	return nil
}

func (hs *HintStore) bucketHasItems(bucket uint64) (bool, error) {
	start := bucketPrefix(itemPrefix, bucket)
	return hs.engine.hasKeys(start, prefixEnd(start))
}

// dropOrphans deletes a target's hints in the given buckets, unless an item refers to them.
func (hs *HintStore) dropOrphans(ctx context.Context, s HintStats, buckets map[uint64]bool) error {
	var after *Hint
	for remaining := s.Items; remaining > 0; remaining -= dropHintBatchSize {
		hints, err := hs.List(s.Target, after, dropHintBatchSize)
		if err != nil && !errors.As(err, new(*CorruptRecordError)) {
			return err
		}
		if len(hints) == 0 {
			break
		}
		after = &hints[len(hints)-1]
		var acks []HintAck
		for _, h := range hints {
			if buckets[h.Key.Bucket] {
				acks = append(acks, HintAck{Hint: h})
			}
		}
		_, errs := hs.Ack(ctx, acks)
		if err := cmp.Or(ctx.Err(), cmp.Or(errs...)); err != nil {
			return err
		}
	}
	return nil
}
