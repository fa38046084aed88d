package storage

import (
	"cmp"
	"context"
	"errors"
	"slices"
)

// These limits bound how long a batch that reads its items holds their latches.
const (
	dropItemBatchSize  = 128
	dropItemBatchBytes = 1 << 20
)

// DropStats is the result of DropRange.
type DropStats struct {
	DroppedItems int
	// SkippedItems counts the items that were kept because they have hints or are unreadable. A
	// later call drops them after handoff or repair.
	SkippedItems int
	BytesRead    int64
}

// ErrDropCanceled is returned by DropRange if the range is needed again.
var ErrDropCanceled = errors.New("storage: the token range is still needed and cannot be dropped")

// DropRange removes the items of the given buckets in the Merkle leaves first through last, in
// bounded batches, and updates the leaves. It skips items with hints, because this node may have
// the only copy. It also skips quarantined items, because a corrupt record may have had hints.
//
// Most leaves are removed by range deletions. DropRange reads only the items of the leaves that
// leavesToRead selects, once each. If the range has linearizable items, it may raise the closed
// timestamp to a few seconds ago.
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
	d := rangeDrop{store: s, canDrop: canDrop, throttle: throttle}
	for _, bucket := range buckets {
		if err = d.dropLeaves(ctx, LeafRange{Bucket: bucket, First: first, Last: last}); err != nil {
			break
		}
	}
	return d.stats, cmp.Or(err, s.engine.noteDrops(d.unnoted.ranges))
}

// rangeDrop is one call of DropRange.
type rangeDrop struct {
	store    *Store
	canDrop  func() bool
	throttle func(bytes int) error

	stats       DropStats
	stagedBytes int64      // the size of the records that stageRemoval has added to the current batch
	unnoted     dropLedger // the removals that the store's ledger lacks
}

// addUnnoted counts records of about the given size that were removed from r.
func (d *rangeDrop) addUnnoted(r LeafRange, size int64) {
	if size > 0 {
		lower, upper := r.bounds(itemPrefix)
		d.unnoted.bytes += size
		d.unnoted.ranges = insertRange(d.unnoted.ranges, droppedRange{keyRange{lower, upper}, size})
	}
}

// afterBatch runs between batches, without latches. It updates the store's ledger once per memtable of removed
// records, which bounds both the cost of the updates and the space that a crash hides from the reclaimer.
func (d *rangeDrop) afterBatch(ctx context.Context, bytesRead int) (err error) {
	if e := d.store.engine; d.unnoted.bytes >= e.opts.MemTableBytes || len(d.unnoted.ranges) >= maxDroppedRanges {
		err = e.noteDrops(d.unnoted.ranges)
		d.unnoted = dropLedger{}
	}
	return errors.Join(err, ctx.Err(), d.throttle(bytesRead))
}

// dropLeaves drops r in steps of one shard of the purge queue.
func (d *rangeDrop) dropLeaves(ctx context.Context, r LeafRange) error {
	if found, err := d.mayHaveRecords(r); err != nil || !found {
		return err
	}
	if err := d.closeBallots(ctx, r); err != nil {
		return err
	}
	for step := r; step.First <= r.Last; step.First = step.Last + 1 {
		step.Last = min(step.First|(leavesPerPurgeShard-1), r.Last)
		if err := d.dropStep(ctx, step); err != nil {
			return err
		}
	}
	return nil
}

func (d *rangeDrop) dropStep(ctx context.Context, step LeafRange) error {
	if found, err := d.mayHaveRecords(step); err != nil || !found {
		return err
	}
	remaining, err := d.dropWithoutReading(ctx, step)
	if err != nil {
		return err
	}
	if err := errors.Join(d.afterBatch(ctx, 0), d.store.engine.limitRangeDeletions()); err != nil {
		return err
	}
	for _, r := range remaining {
		if err := d.readAndDrop(ctx, r); err != nil {
			return err
		}
	}
	return nil
}

// mayHaveRecords returns false if r has nothing to drop.
func (d *rangeDrop) mayHaveRecords(r LeafRange) (bool, error) {
	trees := d.store.trees
	if hasItems := trees.HasItems([]uint64{r.Bucket}, r.First, r.Last); hasItems || !trees.NeedsRecount() {
		return hasItems, nil
	}
	return d.store.engine.hasKeys(r.bounds(itemPrefix))
}

// readAndDrop drops the items of r one by one. It latches only as many leaves as fill a batch.
func (d *rangeDrop) readAndDrop(ctx context.Context, r LeafRange) error {
	leaves := d.store.engine.merkleLeaves
	part, items := r, int64(0)
	for part.Last = r.First; part.Last <= r.Last; part.Last++ {
		items += leaves.get(leafID{r.Bucket, uint16(part.Last)}).Items
		if items < dropItemBatchSize && part.Last < r.Last {
			continue
		}
		for from, _ := part.bounds(itemPrefix); from != nil; {
			next, read, err := d.dropItemBatch(ctx, part, from)
			if err != nil {
				return err
			}
			d.stats.BytesRead += int64(read)
			if err := d.afterBatch(ctx, read); err != nil {
				return err
			}
			from = next
		}
		part.First, items = part.Last+1, 0
	}
	return nil
}

// dropItemBatch drops one batch of the items of r, starting at the database key from. It returns the key
// at which to resume, or nil at the end, and the number of bytes read.
func (d *rangeDrop) dropItemBatch(ctx context.Context, r LeafRange, from []byte) (next []byte, read int, err error) {
	e, stripes := d.store.engine, r.stripes()
	if err := e.lockStripes(ctx, stripes...); err != nil {
		return nil, 0, err
	}
	defer e.stripes.unlock(stripes...)
	if !d.canDrop() {
		return nil, 0, ErrDropCanceled
	}
	b, visited := e.newBatch(), 0
	d.stagedBytes = 0
	_, upper := r.bounds(itemPrefix)
	err = e.forEachRecord(from, upper, func(key, value []byte) (bool, error) {
		visited++
		read += len(key) + len(value)
		if visited == dropItemBatchSize || read >= dropItemBatchBytes {
			next = slices.Concat(key, []byte{0})
		}
		return next == nil, d.stageRemoval(b, cloneExact(key), cloneExact(value))
	})
	dropped := len(b.recordChanges)
	if err != nil || dropped == 0 {
		return next, read, errors.Join(err, b.Close())
	}
	if _, err := e.apply(b, false, stripes...); err != nil {
		return nil, read, err
	}
	d.stats.DroppedItems += dropped
	d.addUnnoted(r, d.stagedBytes)
	return next, read, nil
}

// stageRemoval adds the removal of a stored record to b, unless the record must stay. It retains dbKey
// and value.
func (d *rangeDrop) stageRemoval(b *batch, dbKey, value []byte) error {
	key, keyErr := DecodeKey(dbKey)
	old, recordErr := decodeRecord(dbKey, value)
	isCorrupt := keyErr != nil || recordErr != nil
	if isCorrupt {
		d.store.engine.corruptKeys.add(dbKey)
	}
	if isCorrupt || old.quarantined || len(old.hintTargets) > 0 {
		d.stats.SkippedItems++
		return nil
	}
	d.stagedBytes += int64(len(dbKey) + len(value))
	it := &itemUpdate{key: key, dbKey: dbKey, old: old, oldDigest: old.state.Digest(), exists: true, isDropped: true}
	return d.store.items.stage(b, it, nil, true)
}
