package storage

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction needs space before it frees any, and its size is not known in advance. It may use more of
// the reserve than any write. If that is too little, it is canceled, which returns its space.

const (
	// compactionWriteCategory is Pebble's disk write category for the output of a compaction.
	compactionWriteCategory = "pebble-compaction"
	// starvedCompactionPause is the pause before a canceled compaction is retried. Pebble would
	// retry in a tight loop.
	starvedCompactionPause = 10 * time.Second
)

// Pebble reports any other error of a compaction as a failure of the store.
var errCompactionStarved = fmt.Errorf("too little disk space: %w", pebble.ErrCancelledCompaction)

// compactionSpace is the part of a spaceMonitor that concerns compactions.
type compactionSpace struct {
	// outputBytes is the size of the running compactions' output. It is exact only on a full disk, where
	// they run one at a time.
	outputBytes atomic.Uint64
	starvedAt   atomic.Pointer[time.Time] // the time of the latest cancellation, or nil
	// hasGarbage is set while the reclaimer knows that compactions would free space.
	hasGarbage atomic.Bool
	// splitKeys holds the sorted keys at which new tables must end, or nil (see updateSplitKeys).
	splitKeys atomic.Pointer[[][]byte]
}

// updateSplitKeys aligns new tables with those of the level below L0 while the disk is nearly full. A flush
// would otherwise write a table that overlaps that whole level, and none of its deletions could free space
// without rewriting all of it.
func (e *engine) updateSplitKeys() {
	var keys [][]byte
	if e.space.isNearlyFull() {
		levels, _ := dbOf(e).SSTables() // it fails only when asked for properties
		for level := 1; level < len(levels) && keys == nil; level++ {
			for _, t := range levels[level] {
				keys = append(keys, t.Smallest.UserKey)
			}
		}
	}
	e.space.compactions.splitKeys.Store(&keys)
}

// spanPolicy is a pebble.SpanPolicyFunc that ends a table at the next of splitKeys.
func (w *spaceMonitor) spanPolicy(start []byte) (_ pebble.SpanPolicy, end []byte, _ error) {
	if keys := w.compactions.splitKeys.Load(); keys != nil {
		if i := slices.IndexFunc(*keys, func(key []byte) bool { return bytes.Compare(key, start) > 0 }); i >= 0 {
			end = (*keys)[i]
		}
	}
	return pebble.SpanPolicy{}, end, nil
}

// compactionFloor returns the free space that compactions must leave for the write-ahead log.
func (w *spaceMonitor) compactionFloor() uint64 { return w.effectiveReserve.Load() / 8 }

// admitCompactionOutput returns an error that cancels a compaction if n more bytes do not fit.
func (w *spaceMonitor) admitCompactionOutput(n uint64) error {
	if !w.leaves(w.compactionFloor() + n) {
		w.compactions.starvedAt.Store(new(time.Now()))
		return errCompactionStarved
	}
	w.compactions.outputBytes.Add(n)
	return nil
}

// floorDuringCompaction lowers the floor of a write by the space that a compaction has only borrowed. The
// write then cancels the compaction rather than fail because of it.
func (w *spaceMonitor) floorDuringCompaction(floor uint64) uint64 {
	return max(saturatingSub(floor, w.compactions.outputBytes.Load()), w.compactionFloor()/2)
}

// recentCancellation returns compactionSpace.starvedAt if it is within starvedCompactionPause, or nil.
func (w *spaceMonitor) recentCancellation() *time.Time {
	if at := w.compactions.starvedAt.Load(); at != nil && time.Since(*at) < starvedCompactionPause {
		return at
	}
	return nil
}

// areCompactionsStarved reports whether some compaction must wait for space.
func (w *spaceMonitor) areCompactionsStarved() bool {
	return w.recentCancellation() != nil || w.isBelowCompactionFloor()
}

// isBelowCompactionFloor reports whether all compactions must wait for space.
func (w *spaceMonitor) isBelowCompactionFloor() bool {
	return w.isMeasured() && w.usableBytes.Load() <= w.compactionFloor()
}

// lendBallast deletes the ballast if compactions need its space to free more.
func (w *spaceMonitor) lendBallast() {
	if w.compactions.hasGarbage.Load() && w.areCompactionsStarved() && w.releaseBallast() {
		w.compactions.starvedAt.Store(nil)
		w.poll(0)
	}
}

// canFlush reports whether memtables with n bytes can be flushed, if necessary by deleting the ballast.
func (w *spaceMonitor) canFlush(n uint64) bool {
	usable := w.usableBytes.Load()
	if w.ballast.exists.Load() && !w.lacksInodes.Load() {
		usable += ballastSize(w.effectiveReserve.Load(), w.memTableBytes)
	}
	return usable > w.compactionFloor()+n || !w.isMeasured()
}
