package bench

import (
	"math/rand/v2"
	"sync"
	"time"
)

// schedule assigns start times to operations. In a closed loop, an operation starts whenever a
// worker is free. In an open loop, start times do not depend on completions. It is safe for
// concurrent use.
type schedule struct {
	end time.Time // no operation is scheduled at or after this time
	// meanInterval is the mean time between operations, or 0 in a closed loop.
	meanInterval time.Duration
	rng          *rand.Rand // nil if intervals are constant

	mu      sync.Mutex
	nextDue time.Time // scheduled start of the next open-loop operation
}

// newSchedule returns a schedule with rate operations per second, or a closed loop if rate is 0.
// Intervals are constant if rng is nil. Otherwise they are exponentially distributed, which models
// many independent users.
func newSchedule(start time.Time, duration time.Duration, rate float64, rng *rand.Rand) *schedule {
	s := &schedule{end: start.Add(duration), rng: rng, nextDue: start}
	if rate > 0 {
		s.meanInterval = max(time.Duration(float64(time.Second)/rate), 1)
		s.nextDue = start.Add(s.nextInterval())
	}
	return s
}

func (s *schedule) nextInterval() time.Duration {
	if s.rng == nil {
		return s.meanInterval
	}
	return time.Duration(s.rng.ExpFloat64() * float64(s.meanInterval))
}

// nextStart returns the scheduled start of the next operation. ok is false if the schedule is
// exhausted or has ended.
func (s *schedule) nextStart(now time.Time) (intended time.Time, ok bool) {
	if s.meanInterval == 0 {
		return now, now.Before(s.end)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !now.Before(s.end) || !s.nextDue.Before(s.end) {
		return time.Time{}, false
	}
	intended = s.nextDue
	s.nextDue = s.nextDue.Add(s.nextInterval())
	return intended, true
}

// maxExactMissedOps limits how many operations countMissedOps counts one by one before it
// extrapolates.
const maxExactMissedOps = 1_000_000

// countMissedOps counts the operations that were due before the given time but never started. Beyond
// maxExactMissedOps, it extrapolates from the rate.
func (s *schedule) countMissedOps(until time.Time) (n uint64) {
	if s.meanInterval == 0 {
		return 0
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.end.Before(until) {
		until = s.end
	}
	for ; s.nextDue.Before(until); n++ {
		if n == maxExactMissedOps {
			return n + uint64(until.Sub(s.nextDue)/s.meanInterval)
		}
		s.nextDue = s.nextDue.Add(s.nextInterval())
	}
	return n
}
