package storage

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/workers"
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
// writes or the disk is nearly full. It runs until ctx is done, which must happen before the store is
// closed.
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
}

// isBusy reports whether a memtable's worth of data was written since the latest run began. A nearly
// full disk takes precedence over the load.
func (r *reclaimer) isBusy() bool {
	return !r.engine.space.isNearlyFull() &&
		dbOf(r.engine).Metrics().WAL.BytesIn-r.logBytes >= uint64(r.engine.opts.MemTableBytes)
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
		r.sweepFrom = sweepStart
	}
	blobGarbage := saturatingSub(metrics.BlobFiles.ValueSize, metrics.BlobFiles.ReferencedValueSize)
	e.space.compactions.hasGarbage.Store(blobGarbage >= minReclaimBytes)
	for !busy && e.space.canFlush(dbOf(e).Metrics().WAL.Size) { // a compaction may flush too
		if err := r.flushDeletions(); err != nil {
			return err
		}
		if compacted, err := r.compactBestRange(ctx); err != nil || !compacted {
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
	_, err := dbOf(e).AsyncFlush()
	return err
}

// compactBestRange compacts one key range that is worth the cost, and reports whether there was one.
func (r *reclaimer) compactBestRange(ctx context.Context) (bool, error) {
	e := r.engine
	levels, err := dbOf(e).SSTables()
	if err != nil {
		return false, err
	}
	isFull, maxCost := e.space.isFull(), uint64(maxRewrittenPerFreed)
	if isFull {
		maxCost = maxRewrittenPerFreedWhenFull
	}
	if bucket, found := pickOverwrittenBucket(e.overwrites.snapshot(), levels, maxCost); found {
		e.space.compactions.hasGarbage.Store(true)
		return true, r.compactOverwritten(ctx, bucket, levels)
	}
	if bounds := pickReclaimRange(levels, maxCost); bounds != nil {
		e.space.compactions.hasGarbage.Store(true)
		_, err := r.compact(ctx, bounds)
		return true, err
	}
	if !isFull || r.sweepFrom == nil {
		return false, nil
	}
	step := divideRange(levels, r.sweepFrom, sweepEnd)[:2]
	if _, err := r.compact(ctx, step); err != nil {
		return true, err
	}
	if r.sweepFrom = step[1]; bytes.Equal(step[1], sweepEnd) {
		r.sweepFrom = nil
	}
	return true, nil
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
// bound that it has reached.
func (r *reclaimer) compact(ctx context.Context, bounds [][]byte) (reached []byte, err error) {
	if err := r.awaitBackupSnapshots(ctx); err != nil {
		return bounds[0], err
	}
	for i := range len(bounds) - 1 {
		if err := r.compactStep(ctx, bounds[i], bounds[i+1]); err != nil {
			return bounds[i], err
		}
		if r.isBusy() {
			return bounds[i+1], errReclaimInterrupted
		}
	}
	return bounds[len(bounds)-1], nil
}

func (r *reclaimer) compactStep(ctx context.Context, lower, upper []byte) error {
	e := r.engine
	// Under a backup's snapshots, earlier compactions may have moved both a record and its replacement to
	// the last level. Pebble rewrites a table there only if a newer key falls within it, so delete one. No
	// item's key is another's followed by a zero byte.
	if e.segments.lastBoundary.Load() != 0 && lower[0] == itemPrefix {
		if err := dbOf(e).Delete(append(slices.Clone(lower), 0), pebble.NoSync); err != nil {
			return e.fail(err)
		}
	}
	// A step that lacks space must not keep further deletions from being flushed.
	ctx, cancel := context.WithTimeout(ctx, reclaimInterval)
	defer cancel()
	err := dbOf(e).Compact(ctx, lower, upper, false)
	if errors.Is(err, context.DeadlineExceeded) {
		return errReclaimInterrupted
	}
	return err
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

// pickReclaimRange finds a table whose deletions justify compacting it into the last level, and returns
// its key range as divideRange does. It returns nil if there is none.
func pickReclaimRange(levels [][]pebble.SSTableInfo, maxCost uint64) (bounds [][]byte) {
	for level, tables := range levels[:len(levels)-1] {
		for i := range tables {
			if t := &tables[i]; isWorthCompacting(t, levels[level+1:], maxCost) {
				return divideRange(levels, t.Smallest.UserKey, append(slices.Clone(t.Largest.UserKey), 0))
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
