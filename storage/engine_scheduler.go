package storage

import (
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/workers"
)

// compactionCheckInterval is how often the scheduler checks whether more compactions may run. The
// limit depends on the compaction backlog and on free disk space.
const compactionCheckInterval = 100 * time.Millisecond

// compactionScheduler is a pebble.CompactionScheduler that applies Pebble's own concurrency limit,
// but starts no compactions while they lack disk space or after the store has failed. Pebble
// would retry a failed compaction immediately. Blocking a running compaction is not an option,
// because calls such as pebble.Open wait for all compactions to finish.
type compactionScheduler struct {
	space           *spaceMonitor
	health          *health
	valueSeparation *valueSeparation
	db              pebble.DBForCompaction // set by Register, which Pebble calls first

	mu         sync.Mutex // never held across a db call that takes locks
	numRunning int        // compactions that were granted and have not finished
	closed     bool

	wake chan struct{} // makes run check for waiting compactions; capacity 1
	stop chan struct{}
	done chan struct{} // closed when run returns
}

func newCompactionScheduler(w *spaceMonitor, h *health, sep *valueSeparation) *compactionScheduler {
	return &compactionScheduler{
		space: w, health: h, valueSeparation: sep, wake: make(chan struct{}, 1), stop: make(chan struct{}),
		done: make(chan struct{}),
	}
}

// Register starts the scheduler. Pebble calls Register once when the database opens, and Unregister
// when the database closes.
func (s *compactionScheduler) Register(_ int, db pebble.DBForCompaction) {
	s.db = db
	go s.run()
}

// Unregister stops the scheduler, and returns once it can no longer grant compactions.
func (s *compactionScheduler) Unregister() {
	s.mu.Lock()
	s.closed = true
	s.mu.Unlock()
	close(s.stop)
	<-s.done
}

// TrySchedule grants a compaction if one may start. Pebble calls it with the DB mutex held.
func (s *compactionScheduler) TrySchedule() (bool, pebble.CompactionGrantHandle) {
	if !s.tryAcquire() {
		return false, nil
	}
	return true, s
}

// tryAcquire reserves a compaction slot and reports whether it succeeded.
func (s *compactionScheduler) tryAcquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !s.valueSeparation.blobsVerified.Load() || s.health.hasFailed() ||
		s.numRunning >= s.db.GetAllowedWithoutPermission() {
		return false
	}
	if s.numRunning == 0 {
		s.space.compactions.outputBytes.Store(0)
	}
	if s.space.areCompactionsStarved() || s.numRunning > 0 && s.space.isFull() {
		return false
	}
	s.numRunning++
	return true
}

func (s *compactionScheduler) release() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numRunning--
}

// Done releases the slot of a finished compaction.
func (s *compactionScheduler) Done() {
	s.release()
	s.UpdateGetAllowedWithoutPermission()
}

// UpdateGetAllowedWithoutPermission wakes run to check for waiting compactions.
func (s *compactionScheduler) UpdateGetAllowedWithoutPermission() {
	workers.Notify(s.wake)
}

// run grants the compactions that TrySchedule refused earlier.
func (s *compactionScheduler) run() {
	defer close(s.done)
	ticker := time.NewTicker(compactionCheckInterval)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
		case <-s.wake:
		case <-s.stop:
			return
		}
		s.grantWaitingCompactions()
	}
}

func (s *compactionScheduler) grantWaitingCompactions() {
	for s.tryAcquire() {
		if waiting, _ := s.db.GetWaitingCompaction(); !waiting || !s.db.Schedule(s) {
			s.release()
			return
		}
	}
}

// Started does nothing.
func (*compactionScheduler) Started() {}

// MeasureCPU does nothing.
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats does nothing.
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
