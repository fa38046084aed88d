package storage

import (
	"context"
	"time"
)

// minFinalFlushBytes is the size of the write-ahead log below which a replay costs less than a flush.
const minFinalFlushBytes = 64 << 10

// minFinalFlushTime is the time that must remain for a flush. Pebble cannot cancel one, so Close waits for it.
const minFinalFlushTime = 5 * time.Second

// FlushBeforeClose flushes the memtables, so that the next Open need not replay the write-ahead log, which
// takes time and leaves up to three memtables allocated. It is optional, and does nothing if ctx is about to end
// or the disk is stalled or nearly full. Close must follow, and reports any failure.
func (s *Store) FlushBeforeClose(ctx context.Context) {
	if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < minFinalFlushTime {
		return
	}
	e := s.engine
	if ctx.Err() != nil || e.enterOp() != nil {
		return
	}
	defer e.ops.exit()
	if s.Stalls().Duration() > 0 {
		return
	}
	if e.space.isMeasured() {
		e.space.poll(0) // the flush must not take the ballast, which a start on a full disk needs
	}
	if e.space.isNearlyFull() {
		return
	}
	if size := dbOf(e).Metrics().WAL.Size; size < minFinalFlushBytes || !e.space.canFlush(size) {
		return
	}
	e.scheduler.hold(maxCompactionHold) // Close would wait for the compaction that the flush starts
	defer e.expectLogRotation()()
	flushed, err := dbOf(e).AsyncFlush()
	if err != nil {
		return // the log still has the data
	}
	select {
	case <-flushed:
	case <-s.Failed():
	case <-ctx.Done():
	}
}
