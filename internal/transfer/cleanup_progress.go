package transfer

import "sync/atomic"

// CleanupProgress describes the handovers and drops since startup.
type CleanupProgress struct {
	// Steps counts the pages that were handed over and the drops that deleted items.
	Steps, Failures uint64
	// InFlight is true while a step is running.
	InFlight bool
}

type cleanupStats struct {
	steps, failures atomic.Uint64
	inFlight        atomic.Bool
}

func (s *cleanupStats) begin() { s.inFlight.Store(true) }

func (s *cleanupStats) end(advanced bool, err error) {
	if err != nil {
		s.failures.Add(1)
	} else if advanced {
		s.steps.Add(1)
	}
	s.inFlight.Store(false)
}

// CleanupProgress returns the progress of CleanUpRanges.
func (mv *Mover) CleanupProgress() CleanupProgress {
	s := &mv.cleanup
	return CleanupProgress{Steps: s.steps.Load(), Failures: s.failures.Load(), InFlight: s.inFlight.Load()}
}
