package storage

import "context"

// minFinalFlushBytes is the size of the write-ahead log below which a replay costs less than a flush.
const minFinalFlushBytes = 64 << 10

// FlushBeforeClose flushes the memtables, so that the next Open need not replay the write-ahead log, which
// takes time and leaves up to three memtables allocated. It is optional, and does nothing if ctx is done or
// the disk is stalled or nearly full. Close must follow, and reports any failure.
func (s *Store) FlushBeforeClose(ctx context.Context) {
	e := s.engine
	if ctx.Err() != nil || e.enterOp() != nil {
		return
	}
	defer e.ops.exit()
	if s.Stalls().Duration() > 0 || e.space.isNearlyFull() {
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
