package storage

import (
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/starling-db/starling/internal/base/workers"
)

// compactionCheckInterval is how often the scheduler checks whether a waiting compaction may run.
// The limit depends on the compaction backlog and on free disk space.
const compactionCheckInterval = 100 * time.Millisecond

// maxParkedCompactions limits the compactions that wait in parkIfCanceled.
const maxParkedCompactions = 16

// compactionScheduler is a pebble.CompactionScheduler that applies Pebble's own concurrency limit,
// but starts no compactions while they lack disk space or after the store has failed. Pebble
// would retry a failed compaction immediately. A running compaction may block only for a limited
// time, because it keeps obsolete files from being deleted, and closing the database waits for it.
type compactionScheduler struct {
	space           *spaceMonitor
	health          *health
	valueSeparation *valueSeparation
	db              pebble.DBForCompaction // set by Register, which Pebble calls first

	mu         sync.Mutex // never held across a db call that takes locks
	numRunning int        // compactions that were granted and have not finished, except parked ones
	closed     bool
	heldUntil  time.Time // no compaction starts before this time

	numParked  atomic.Int32 // changes only under mu
	numDue     int          // parked compactions whose pause is over; they precede new ones
	parkedFor  *time.Time   // the latest compactionSpace.starvedAt that has parked a compaction
	lastResume time.Time    // when the pause of the last parked compaction ends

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
		workers.Notify(s.wake) // Pebble does not ask again
		return false, nil
	}
	return true, s
}

// hold starts no compaction for d, and replaces any earlier hold.
func (s *compactionScheduler) hold(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.heldUntil = time.Now().Add(d)
}

// tryAcquire reserves a compaction slot and reports whether it succeeded.
func (s *compactionScheduler) tryAcquire() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed || !s.valueSeparation.blobsVerified.Load() || s.health.hasFailed() || time.Now().Before(s.heldUntil) ||
		s.numRunning >= s.db.GetAllowedWithoutPermission() {
		return false
	}
	if s.numRunning == 0 {
		s.space.compactions.outputBytes.Store(0)
	}
	if s.space.isBelowCompactionFloor() || s.numRunning > 0 && s.space.isFull() {
		return false
	}
	if s.numDue > 0 || s.numParked.Load() >= maxParkedCompactions {
		return false
	}
	s.numRunning++
	return true
}

// parkIfCanceled delays the first compaction that creates a file after a cancellation, and lets others use
// its slot. That is normally the canceled compaction, because Pebble picks it again before any other,
// including a manual one, unless it is in progress. The caller must not hold the DB mutex.
func (s *compactionScheduler) parkIfCanceled() {
	pause, parked := s.tryPark()
	if !parked {
		return
	}
	workers.Notify(s.wake)
	s.sleep(pause)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.numDue++
	for s.numRunning > 0 && !s.closed {
		s.mu.Unlock()
		s.sleep(compactionCheckInterval)
		s.mu.Lock()
	}
	s.numDue--
	s.numParked.Add(-1)
	s.numRunning++
	s.space.compactions.outputBytes.Store(0)
}

// tryPark releases the caller's slot if a recent cancellation has not parked a compaction yet. The pauses
// end starvedCompactionPause apart, which limits the futile writes.
func (s *compactionScheduler) tryPark() (pause time.Duration, parked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	canceledAt := s.space.recentCancellation()
	if canceledAt == nil || canceledAt == s.parkedFor {
		return 0, false
	}
	s.parkedFor = canceledAt
	s.numRunning--
	s.numParked.Add(1)
	pause = max(time.Until(s.lastResume), 0) + starvedCompactionPause
	s.lastResume = time.Now().Add(pause)
	return pause, true
}

// sleep returns after d, or when the scheduler stops.
func (s *compactionScheduler) sleep(d time.Duration) {
	select {
	case <-time.After(d):
	case <-s.stop:
	}
}

// concurrencyRange returns Pebble's limits on concurrent compactions. Pebble counts parked compactions,
// which must not keep it from deleting the tables of a dropped bucket.
func (s *compactionScheduler) concurrencyRange() (lower, upper int) {
	return 1, max(2, runtime.GOMAXPROCS(0)/2) + int(s.numParked.Load())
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

// run grants the compactions that TrySchedule refused earlier. Only a refusal makes a compaction wait,
// so run needs no timer from the time that it finds none waiting until TrySchedule wakes it.
func (s *compactionScheduler) run() {
	defer close(s.done)
	var retry <-chan time.Time
	for {
		select {
		case <-retry:
		case <-s.wake:
		case <-s.stop:
			return
		}
		retry = nil
		if s.grantWaitingCompactions() {
			retry = time.After(compactionCheckInterval)
		}
	}
}

// grantWaitingCompactions starts as many compactions as it may, and reports whether more could be waiting.
func (s *compactionScheduler) grantWaitingCompactions() (mayHaveMore bool) {
	for s.tryAcquire() {
		if waiting, _ := s.db.GetWaitingCompaction(); !waiting || !s.db.Schedule(s) {
			s.release()
			return waiting
		}
	}
	return true
}

// Started does nothing.
func (*compactionScheduler) Started() {}

// MeasureCPU does nothing.
func (*compactionScheduler) MeasureCPU(pebble.CompactionGoroutineKind) {}

// CumulativeStats does nothing.
func (*compactionScheduler) CumulativeStats(pebble.CompactionGrantHandleStats) {}
