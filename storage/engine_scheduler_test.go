package storage

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
)

// compactionQueue is a pebble.DBForCompaction whose compactions finish at once.
type compactionQueue struct{ numWaiting, numChecks atomic.Int64 }

func (q *compactionQueue) GetAllowedWithoutPermission() int { return 1 }

func (q *compactionQueue) GetWaitingCompaction() (bool, pebble.WaitingCompaction) {
	q.numChecks.Add(1)
	return q.numWaiting.Load() > 0, pebble.WaitingCompaction{}
}

func (q *compactionQueue) Schedule(grant pebble.CompactionGrantHandle) bool {
	q.numWaiting.Add(-1)
	grant.Done()
	return true
}

func TestSchedulerPollsOnlyWhileCompactionsWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, q := newCompactionScheduler(new(spaceMonitor), new(health), new(valueSeparation)), new(compactionQueue)
		s.valueSeparation.blobsVerified.Store(true)
		s.Register(0, q)
		defer s.Unregister()
		for range 2 {
			q.numChecks.Store(0)
			synctest.Sleep(time.Minute)
			if n := q.numChecks.Load(); n > 0 {
				t.Errorf("an idle scheduler made %d checks", n)
			}

			s.hold(time.Second) // nothing signals its end
			q.numWaiting.Store(2)
			if granted, _ := s.TrySchedule(); granted {
				t.Fatal("a compaction was granted during a hold")
			}
			synctest.Sleep(time.Second + compactionCheckInterval)
			if n := q.numWaiting.Load(); n > 0 {
				t.Errorf("%d compactions still wait after the hold", n)
			}
		}
	})
}
