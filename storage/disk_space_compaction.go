package storage

import (
	"fmt"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// A compaction needs space before it frees any, and its size is not known in advance. It may use more of
// the reserve than any write. If that is too little, it is canceled, which returns its space.

const (
	// compactionWriteCategory is Pebble's disk write category for the output of a compaction.
	compactionWriteCategory = "pebble-compaction"
	// starvedCompactionPause is the pause after a cancellation. Pebble would retry in a tight loop.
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

// areCompactionsStarved reports whether compactions must wait for space.
func (w *spaceMonitor) areCompactionsStarved() bool {
	if at := w.compactions.starvedAt.Load(); at != nil && time.Since(*at) < starvedCompactionPause {
		return true
	}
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
