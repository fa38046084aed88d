package storage

import (
	"bytes"
	"context"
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
	// maxDeletionDelay is how long deletions that free little space may stay in the memtable.
	maxDeletionDelay = 10 * time.Minute
	// maxRewrittenPerFreed is the number of bytes that reclaiming one byte may rewrite.
	maxRewrittenPerFreed = 10
	// minReclaimBytes is the smallest gain that justifies a compaction.
	minReclaimBytes = 64 << 10
)

// countDeleted adds the records that an update deletes to e.deletedBytes.
func (e *engine) countDeleted(it *itemUpdate, remove bool) {
	if remove {
		e.deletedBytes.Add(int64(len(it.dbKey) + recordSize(&it.old)))
	}
	if len(it.new.hintTargets) < len(it.old.hintTargets) {
		e.deletedBytes.Add(hintQuotaBytes(kindHintOnly, it.dbKey, 0))
	}
}

// rangeDeletionBytes is the nominal size of a range deletion, which gets it flushed within maxDeletionDelay.
// Pebble's own delayed flush would start a goroutine for every range deletion in the same clock tick.
const rangeDeletionBytes = 1

// RunReclaimer returns the space of deleted records to the file system while the store receives few
// writes. It runs until ctx is done, which must happen before the store is closed.
func (d Disk) RunReclaimer(ctx context.Context) {
	r := reclaimer{engine: d.store.engine}
	for workers.Sleep(ctx, reclaimInterval) {
		if err := r.runOnce(ctx); err != nil && ctx.Err() == nil {
			r.engine.logger.Warn("failed to reclaim the disk space of deleted data; will retry", "error", err)
		}
	}
}

type reclaimer struct {
	engine   *engine
	logBytes uint64        // bytes written to the write-ahead log before the latest run
	waited   time.Duration // how long deletions have waited for a flush
}

// isBusy reports whether a memtable's worth of data was written since the latest run began.
func (r *reclaimer) isBusy() bool {
	return dbOf(r.engine).Metrics().WAL.BytesIn-r.logBytes >= uint64(r.engine.opts.MemTableBytes)
}

func (r *reclaimer) runOnce(ctx context.Context) error {
	e := r.engine
	if err := e.enterOp(); err != nil {
		return err
	}
	defer e.ops.exit()
	busy := r.isBusy()
	r.logBytes = dbOf(e).Metrics().WAL.BytesIn
	if busy || e.space.isCritical() {
		return nil
	}
	if err := r.flushDeletions(); err != nil {
		return err
	}
	for {
		levels, err := dbOf(e).SSTables()
		if err != nil {
			return err
		}
		bounds := pickReclaimRange(levels)
		if len(bounds) == 0 {
			return nil
		}
		for i := range len(bounds) - 1 {
			if err := dbOf(e).Compact(ctx, bounds[i], bounds[i+1], false); err != nil {
				return err
			}
			if r.isBusy() {
				return nil
			}
		}
		if !workers.Sleep(ctx, time.Second) { // Pebble computes the statistics of new tables
			return ctx.Err()
		}
	}
}

// flushDeletions starts a flush if the deletions free enough space or have waited long enough.
func (r *reclaimer) flushDeletions() error {
	e := r.engine
	deleted := e.deletedBytes.Load()
	if deleted == 0 {
		return nil
	}
	r.waited += reclaimInterval
	if deleted*maxRewrittenPerFreed < e.opts.MemTableBytes && r.waited < maxDeletionDelay {
		return nil
	}
	e.deletedBytes.Add(-deleted)
	r.waited = 0
	_, err := dbOf(e).AsyncFlush()
	return err
}

// pickReclaimRange finds a table whose deletions justify compacting it into the last level, or
// returns nil. The result divides the table's key range at the tables of the last level, so that
// each step needs about as much temporary space as an ordinary compaction.
func pickReclaimRange(levels [][]pebble.SSTableInfo) (bounds [][]byte) {
	last := len(levels) - 1
	for level, tables := range levels[:last] {
		for i := range tables {
			t := &tables[i]
			if !isWorthCompacting(t, levels[level+1:]) {
				continue
			}
			bounds = append(bounds, t.Smallest.UserKey)
			for _, below := range overlappingTables(levels[last], t) {
				if bytes.Compare(below.Smallest.UserKey, bounds[len(bounds)-1]) > 0 {
					bounds = append(bounds, below.Smallest.UserKey)
				}
			}
			return append(bounds, append(slices.Clone(t.Largest.UserKey), 0))
		}
	}
	return nil
}

// isWorthCompacting weighs Pebble's estimate of the space that t's deletions free, which includes
// blob values, against the size of the tables to rewrite, which does not.
func isWorthCompacting(t *pebble.SSTableInfo, lowerLevels [][]pebble.SSTableInfo) bool {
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
	return rewritten <= freed*maxRewrittenPerFreed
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
