package storage

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/base/workers"
)

// A deletion frees space only when a compaction merges it with the deleted record. Pebble flushes
// when a memtable is full and compacts when a level is, so deletions stop moving when writes stop.
// Its compactions of tombstone-dense tables help only if the deleted records are small.

const (
	reclaimInterval = 30 * time.Second
	// fullReclaimInterval replaces reclaimInterval while the disk is full.
	fullReclaimInterval = 2 * time.Second
	// maxDeletionDelay is how long deletions that free little space may stay in the memtable.
	maxDeletionDelay = 10 * time.Minute
	// maxRewrittenPerFreed is the number of bytes that reclaiming one byte may rewrite.
	maxRewrittenPerFreed         = 10
	maxRewrittenPerFreedWhenFull = 1000
	// minReclaimBytes is the smallest gain that justifies a compaction.
	minReclaimBytes = 64 << 10
)

// countDeleted adds the records that an update deletes to e.deletedBytes.
func (e *engine) countDeleted(it *itemUpdate, remove bool) {
	if remove {
		e.deletedBytes.Add(int64(len(it.dbKey) + recordSize(&it.old)))
		e.countRemoved(it)
	} else {
		e.countOverwritten(it)
	}
	if len(it.new.hintTargets) < len(it.old.hintTargets) {
		e.deletedBytes.Add(hintQuotaBytes(kindHintOnly, it.dbKey, 0))
	}
}

// rangeDeletionBytes is the nominal size of a range deletion, which gets it flushed within maxDeletionDelay.
// Pebble's own delayed flush would start a goroutine for every range deletion in the same clock tick.
const rangeDeletionBytes = 1

// RunReclaimer returns the space of deleted records to the file system while the store receives few
// writes, when the disk is nearly full, and after drops. It runs until ctx is done, which must happen
// before the store is closed.
func (d Disk) RunReclaimer(ctx context.Context) {
	r := reclaimer{engine: d.store.engine, sweepFrom: sweepStart}
	for lastRun := time.Now(); workers.Sleep(ctx, fullReclaimInterval); {
		if !r.engine.space.isFull() && time.Since(lastRun) < reclaimInterval {
			continue
		}
		err := r.runOnce(ctx)
		if err != nil && ctx.Err() == nil && !errors.Is(err, errReclaimInterrupted) {
			r.engine.logger.Warn("failed to reclaim the disk space of deleted data; will retry", "error", err)
		}
		lastRun = time.Now()
	}
}

// errReclaimInterrupted ends a run whose work is left to a later run.
var errReclaimInterrupted = errors.New("storage: the store is busy")

// errRangeTooLarge means that compacting some part of a range needs more space than is free.
var errRangeTooLarge = errors.New("storage: too little disk space to compact the range")

// sweepStart and sweepEnd enclose all keys.
var sweepStart, sweepEnd = []byte{0}, []byte{0xff}

type reclaimer struct {
	engine       *engine
	logBytes     uint64    // bytes written to the write-ahead log before the latest run
	waitingSince time.Time // when a run first found unflushed deletions, or zero
	// sweepFrom is the position of the sweep, or nil once it has finished. The sweep compacts the whole
	// database when the disk is full, because engine.overwrites omits the overwrites from before the disk
	// was nearly full, and those of earlier processes.
	sweepFrom []byte
	// sweepLater holds the bounds of the sweep's steps that were too large.
	sweepLater [][][]byte
	oversized  oversizedWork
	pass       dropPass
}

// oversizedWork lists the work that has lacked space, and waits until all other work has been tried. On a nearly full disk,
// it outlasts a run. An oversized compaction can end a run by using the space for flushes, and would then always go first.
type oversizedWork struct {
	buckets    []uint64
	tables     []pebble.TableNum
	sweepSteps int // at the end of reclaimer.sweepLater
}

// isBusy reports whether a memtable's worth of data was written since the latest run began. A nearly
// full disk takes precedence over the load.
func (r *reclaimer) isBusy() bool {
	return !r.engine.space.isNearlyFull() &&
		dbOf(r.engine).Metrics().WAL.BytesIn-r.logBytes >= uint64(r.engine.opts.MemTableBytes)
}

func (r *reclaimer) canFlush() bool {
	return r.engine.space.canFlush(dbOf(r.engine).Metrics().WAL.Size)
}

func (r *reclaimer) runOnce(ctx context.Context) error {
	e := r.engine
	if err := e.enterOp(); err != nil {
		return err
	}
	defer e.ops.exit()
	busy, metrics := r.isBusy(), dbOf(e).Metrics()
	r.logBytes = metrics.WAL.BytesIn
	if !e.space.isNearlyFull() {
		r.sweepFrom, r.sweepLater, r.oversized = sweepStart, nil, oversizedWork{}
	}
	blobGarbage := saturatingSub(metrics.BlobFiles.ValueSize, metrics.BlobFiles.ReferencedValueSize)
	e.space.compactions.hasGarbage.Store(blobGarbage >= minReclaimBytes)
	var err error
	if !busy {
		err = r.compactDeletions(ctx)
	}
	if err != nil && !errors.Is(err, errReclaimInterrupted) {
		return err
	}
	return cmp.Or(r.reclaimDropped(ctx), err)
}

// compactDeletions compacts key ranges until none is worth the cost.
func (r *reclaimer) compactDeletions(ctx context.Context) error {
	for r.canFlush() { // a compaction may flush too
		if err := r.flushDeletions(); err != nil {
			return err
		}
		found, err := r.compactBestRange(ctx, &r.oversized)
		if !found {
			r.oversized = oversizedWork{}
		}
		if !found || err != nil && !errors.Is(err, errRangeTooLarge) {
			return err
		}
		if !workers.Sleep(ctx, time.Second) { // Pebble computes the statistics of new tables
			return ctx.Err()
		}
	}
	return nil
}

// flushDeletions starts a flush if the deletions free enough space or have waited long enough.
func (r *reclaimer) flushDeletions() error {
	e := r.engine
	deleted := e.deletedBytes.Load()
	if deleted == 0 {
		return nil
	}
	if r.waitingSince.IsZero() {
		r.waitingSince = time.Now()
	}
	enough, maxDelay := e.opts.MemTableBytes/maxRewrittenPerFreed, maxDeletionDelay
	if e.space.isFull() {
		enough, maxDelay = minReclaimBytes, fullReclaimInterval
	}
	if deleted < enough && time.Since(r.waitingSince) < maxDelay {
		return nil
	}
	e.deletedBytes.Add(-deleted)
	r.waitingSince = time.Time{}
	return e.startFlush()
}

// compactBestRange compacts one key range that is worth the cost, and reports whether there was one.
func (r *reclaimer) compactBestRange(ctx context.Context, oversized *oversizedWork) (bool, error) {
	e := r.engine
	levels, err := dbOf(e).SSTables()
	if err != nil {
		return false, err
	}
	isFull, maxCost := e.space.isFull(), uint64(maxRewrittenPerFreed)
	if isFull {
		maxCost = maxRewrittenPerFreedWhenFull
	}
	overwrites := e.overwrites.snapshot()
	maps.DeleteFunc(overwrites, func(b uint64, _ overwrittenRange) bool { return slices.Contains(oversized.buckets, b) })
	if bucket, found := pickOverwrittenBucket(overwrites, levels, maxCost); found {
		e.space.compactions.hasGarbage.Store(true)
		err := r.compactOverwritten(ctx, bucket, levels)
		if errors.Is(err, errRangeTooLarge) {
			oversized.buckets = append(oversized.buckets, bucket)
		}
		return true, err
	}
	except := append(r.tablesLeftToPass(levels), oversized.tables...)
	if t := pickReclaimTable(levels, maxCost, except); t != nil {
		e.space.compactions.hasGarbage.Store(true)
		_, err := r.compact(ctx, divideRange(levels, t.Smallest.UserKey, append(slices.Clone(t.Largest.UserKey), 0)))
		if errors.Is(err, errRangeTooLarge) {
			oversized.tables = append(oversized.tables, t.FileNum)
		}
		return true, err
	}
	if t := pickUnpinnedTable(levels, r.earliestSnapshot(), maxCost, except); t != nil {
		e.space.compactions.hasGarbage.Store(true)
		oversized.tables = append(oversized.tables, t.FileNum)
		return true, r.rewriteItemTable(ctx, t)
	}
	if !isFull {
		return false, nil
	}
	return r.sweepOnce(ctx, levels, oversized)
}

// sweepOnce compacts the sweep's next step, and reports whether there was one.
func (r *reclaimer) sweepOnce(
	ctx context.Context, levels [][]pebble.SSTableInfo, oversized *oversizedWork,
) (bool, error) {
	var step [][]byte
	switch {
	case r.sweepFrom != nil:
		step = divideRange(levels, r.sweepFrom, sweepEnd)[:2]
	case len(r.sweepLater) > oversized.sweepSteps:
		step = r.sweepLater[0]
	default:
		return false, nil
	}
	_, err := r.compact(ctx, step)
	if errors.Is(err, errRangeTooLarge) {
		r.sweepLater = append(r.sweepLater, step)
		oversized.sweepSteps++
	} else if err != nil {
		return true, err
	}
	switch {
	case r.sweepFrom == nil:
		r.sweepLater = r.sweepLater[1:]
	case bytes.Equal(step[1], sweepEnd):
		r.sweepFrom = nil
	default:
		r.sweepFrom = step[1]
	}
	return true, err
}

// compactOverwritten compacts a bucket's entry in engine.overwrites, and puts back what it could not finish.
func (r *reclaimer) compactOverwritten(ctx context.Context, bucket uint64, levels [][]pebble.SSTableInfo) error {
	overwritten := r.engine.overwrites.take(bucket)
	lower, upper := overwritten.bounds(bucket)
	reached, err := r.compact(ctx, divideRange(levels, lower, upper))
	if err != nil && !bytes.Equal(reached, upper) {
		if len(reached) >= minItemKeySize {
			overwritten.first = int(leafIDForItem(reached).leaf)
		}
		r.engine.overwrites.add(bucket, overwritten)
	}
	return err
}

// compact compacts the range between each two consecutive bounds into the last level. It returns the
// bound up to which it has compacted everything. It continues after a step that is too large.
func (r *reclaimer) compact(ctx context.Context, bounds [][]byte) (reached []byte, err error) {
	if err := r.awaitBackupSnapshots(ctx); err != nil {
		return bounds[0], err
	}
	reached = bounds[0]
	var skipped error
	for i := range len(bounds) - 1 {
		switch err := r.compactStep(ctx, bounds[i], bounds[i+1]); {
		case errors.Is(err, errRangeTooLarge):
			skipped = err
		case err != nil:
			return reached, err
		case skipped == nil:
			reached = bounds[i+1]
		}
		if r.isBusy() {
			return reached, errReclaimInterrupted
		}
		if skipped == nil {
			continue
		}
		if !r.canFlush() {
			break
		}
		if err := r.flushDeletions(); err != nil {
			return reached, err
		}
	}
	return reached, skipped
}

func (r *reclaimer) compactStep(ctx context.Context, lower, upper []byte) error {
	e := r.engine
	// Under a backup's snapshots, earlier compactions may have moved both a record and its replacement to
	// the last level.
	if e.segments.lastBoundary.Load() != 0 && lower[0] == itemPrefix {
		if err := r.forceRewrite(lower); err != nil {
			return err
		}
	}
	return r.compactWithTimeout(ctx, lower, upper)
}

func (r *reclaimer) compactWithTimeout(ctx context.Context, lower, upper []byte) error {
	e := r.engine
	// A step that lacks space must not keep further deletions from being flushed.
	stepCtx, cancel := context.WithTimeout(ctx, reclaimInterval)
	defer cancel()
	canceledBefore := e.space.compactions.starvedAt.Load()
	defer e.expectLogRotation()()
	err := dbOf(e).Compact(stepCtx, lower, upper, false)
	if !errors.Is(err, context.DeadlineExceeded) {
		return err
	}
	if ctx.Err() == nil && e.space.compactions.starvedAt.Load() != canceledBefore {
		return errRangeTooLarge
	}
	return errReclaimInterrupted
}

// forceRewrite makes the next compaction from key onward rewrite the table of the last level that contains
// key, which must have the prefix of items. Pebble rewrites such a table only if a newer key falls within
// it, so forceRewrite deletes one. No item's key is another's followed by a zero byte.
func (r *reclaimer) forceRewrite(key []byte) error {
	if err := dbOf(r.engine).Delete(append(slices.Clone(key), 0), pebble.NoSync); err != nil {
		return r.engine.fail(err)
	}
	return nil
}

// rewriteItemTable rewrites a table of the last level whose bounds overlap the keys of items.
func (r *reclaimer) rewriteItemTable(ctx context.Context, t *pebble.SSTableInfo) error {
	lower := slices.MaxFunc([][]byte{t.Smallest.UserKey, {itemPrefix}}, bytes.Compare)
	if err := r.forceRewrite(lower); err != nil {
		return err
	}
	return r.compactStep(ctx, lower, append(slices.Clone(t.Largest.UserKey), 0))
}

// earliestSnapshot returns the sequence number of the oldest snapshot, or the maximum if there is none.
func (r *reclaimer) earliestSnapshot() pebble.SeqNum {
	if snapshots := dbOf(r.engine).Metrics().Snapshots; snapshots.Count > 0 {
		return snapshots.EarliestSeqNum
	}
	return math.MaxUint64
}

// pickUnpinnedTable returns a table of the last level in which a snapshot, now closed, has kept both
// deletions and the values that they delete, or nil. Pebble may never rewrite such a table, because its
// rule disregards blob values.
func pickUnpinnedTable(
	levels [][]pebble.SSTableInfo, earliestSnapshot pebble.SeqNum, maxCost uint64, except []pebble.TableNum,
) *pebble.SSTableInfo {
	tables := levels[len(levels)-1]
	for i := range tables {
		t := &tables[i]
		hasItems := t.Smallest.UserKey[0] <= itemPrefix && itemPrefix <= t.Largest.UserKey[0]
		if !hasItems || t.LargestSeqNum >= earliestSnapshot || slices.Contains(except, t.FileNum) {
			continue
		}
		hasDroppedValues := t.TableStats.RangeDeletionsBytesEstimate > 0 && len(t.GetBlobReferenceFiles()) > 0
		// A single deletion may be that of forceRewrite.
		if hasDroppedValues || t.TableStats.NumDeletions > 1 && isWorthCompacting(t, nil, maxCost) {
			return t
		}
	}
	return nil
}

// awaitBackupSnapshots waits until the log segments that exist now are closed. Their snapshots would keep
// the deleted records.
func (r *reclaimer) awaitBackupSnapshots(ctx context.Context) error {
	existing := r.engine.segments.FinishedSegments()
	isOld := func(s *Segment) bool { return slices.Contains(existing, s) }
	for start := time.Now(); slices.ContainsFunc(r.engine.segments.FinishedSegments(), isOld); {
		if time.Since(start) > reclaimInterval || !workers.Sleep(ctx, time.Second) {
			return errReclaimInterrupted
		}
	}
	return nil
}

// divideRange divides [lower, upper) at the tables of the last level, so that compacting each part needs
// about as much temporary space as an ordinary compaction.
func divideRange(levels [][]pebble.SSTableInfo, lower, upper []byte) (bounds [][]byte) {
	bounds = append(bounds, lower)
	for _, t := range levels[len(levels)-1] {
		if start := t.Smallest.UserKey; bytes.Compare(start, lower) > 0 && bytes.Compare(start, upper) < 0 {
			bounds = append(bounds, start)
		}
	}
	return append(bounds, upper)
}

// pickReclaimTable returns a table whose deletions justify compacting it into the last level, or nil.
//
// It relies only on Pebble's table statistics, so this work resumes after a restart. Deletions that are too
// sparse to qualify wait for ordinary compactions.
func pickReclaimTable(levels [][]pebble.SSTableInfo, maxCost uint64, except []pebble.TableNum) *pebble.SSTableInfo {
	for level, tables := range levels[:len(levels)-1] {
		for i := range tables {
			t := &tables[i]
			if !slices.Contains(except, t.FileNum) && isWorthCompacting(t, levels[level+1:], maxCost) {
				return t
			}
		}
	}
	return nil
}

// isWorthCompacting weighs Pebble's estimate of the space that t's deletions free, which includes
// blob values, against the size of the tables to rewrite, which does not.
func isWorthCompacting(t *pebble.SSTableInfo, lowerLevels [][]pebble.SSTableInfo, maxCost uint64) bool {
	freed := t.TableStats.PointDeletionsBytesEstimate + t.TableStats.RangeDeletionsBytesEstimate
	if freed < minReclaimBytes {
		return false
	}
	rewritten := t.Size
	for _, tables := range lowerLevels {
		for _, below := range overlappingTables(tables, t) {
			rewritten += below.Size
		}
	}
	return rewritten <= freed*maxCost
}

// overlappingTables returns the tables of a sorted level that overlap t.
func overlappingTables(level []pebble.SSTableInfo, t *pebble.SSTableInfo) []pebble.SSTableInfo {
	first, _ := slices.BinarySearchFunc(level, t.Smallest.UserKey, func(other pebble.SSTableInfo, key []byte) int {
		return bytes.Compare(other.Largest.UserKey, key)
	})
	end := first
	for end < len(level) && bytes.Compare(level[end].Smallest.UserKey, t.Largest.UserKey) <= 0 {
		end++
	}
	return level[first:end]
}
