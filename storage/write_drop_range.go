package storage

import (
	"context"
	"errors"
	"slices"
)

// dropItemBatchSize is the number of items that DropRange removes per batch. It bounds how long
// their latches are held.
const dropItemBatchSize = 128

// DropStats is the result of DropRange.
type DropStats struct {
	DroppedItems int
	// SkippedItems counts the items that were kept because they have hints or are unreadable. A
	// later call drops them after handoff or repair.
	SkippedItems int
	BytesRead    int64
}

// DropRange removes the items of the given buckets in the Merkle leaves first through last, in
// bounded batches, and updates the leaves. It skips items with hints, because this node may have
// the only copy. It also skips quarantined items, because a corrupt record may have had hints.
//
// DropRange calls canDrop while holding each batch's latches, and returns ErrDropCanceled if the
// result is false. A write admitted after canDrop turns false is therefore never removed. After
// each batch, DropRange passes the number of bytes read to throttle, which may block. Removals are
// not synced, so call DropRange again after a crash.
func (s *Store) DropRange(
	ctx context.Context, buckets []uint64, first, last int, canDrop func() bool, throttle func(bytes int) error,
) (stats DropStats, err error) {
	if err := s.engine.enterOp(); err != nil {
		return stats, err
	}
	defer s.engine.ops.exit()
	for _, bucket := range buckets {
		lower, upper := LeafRange{Bucket: bucket, First: first, Last: last}.bounds(itemPrefix)
		for len(lower) > 0 {
			var keys [][]byte
			var read int
			if keys, lower, read, err = s.engine.nextKeyBatch(lower, upper); err != nil {
				return stats, err
			}
			stats.BytesRead += int64(read)
			if err := s.dropKeys(ctx, keys, canDrop, &stats); err != nil {
				return stats, err
			}
			if err := errors.Join(ctx.Err(), throttle(read)); err != nil {
				return stats, err
			}
		}
	}
	return stats, nil
}

// ErrDropCanceled is returned by DropRange if the range is needed again.
var ErrDropCanceled = errors.New("storage: the token range is still needed and cannot be dropped")

// nextKeyBatch returns one batch of keys in [lower, upper), the key at which to resume (nil at the
// end), and the total size of the records.
func (e *engine) nextKeyBatch(lower, upper []byte) (keys [][]byte, next []byte, size int, err error) {
	err = e.forEachValueSize(lower, upper, func(key []byte, value int) (bool, error) {
		if len(keys) == dropItemBatchSize {
			next = slices.Clone(key)
			return false, nil
		}
		size += len(key) + value
		keys = append(keys, slices.Clone(key))
		return true, nil
	})
	return keys, next, size, err
}

// dropKeys removes the items with the given database keys in one batch. See DropRange.
func (s *Store) dropKeys(ctx context.Context, keys [][]byte, canDrop func() bool, stats *DropStats) error {
	var itemKeys []Key
	for _, key := range keys {
		k, err := DecodeKey(key)
		if err != nil { // a scrub will quarantine the record
			stats.SkippedItems++
			continue
		}
		itemKeys = append(itemKeys, k)
	}
	if len(itemKeys) == 0 {
		return nil
	}
	stripes := sortedStripes(len(itemKeys), func(i int) uint64 { return itemKeys[i].Token })
	if err := s.engine.lockStripes(ctx, stripes...); err != nil {
		return err
	}
	defer s.engine.stripes.unlock(stripes...)
	if !canDrop() {
		return ErrDropCanceled
	}
	b := s.engine.newBatch()
	dropped := 0
	read, closeReader := s.engine.newBatchReader(len(itemKeys), func(i int) *Key { return &itemKeys[i] })
	defer closeReader()
	for _, k := range itemKeys {
		it, err := s.items.loadAllowQuarantined(k, read)
		switch {
		case errors.As(err, new(*CorruptRecordError)):
			stats.SkippedItems++
			continue
		case err != nil:
			return errors.Join(err, b.Close())
		case !it.exists:
			continue
		case it.old.quarantined || len(it.old.hintTargets) > 0:
			stats.SkippedItems++
			continue
		}
		if err := s.items.stage(b, it, nil, true); err != nil {
			return errors.Join(err, b.Close())
		}
		dropped++
	}
	if dropped == 0 {
		return b.Close()
	}
	if _, err := s.engine.apply(b, false, stripes...); err != nil {
		return err
	}
	stats.DroppedItems += dropped
	return nil
}
