// Package backoff computes retry delays: capped exponential backoff, and jitter. It never sleeps,
// reads a clock or generates random numbers; the jitter functions take a uniformly distributed
// value from the caller.
package backoff

import "time"

// Policy describes a retry delay that starts at Min and doubles up to Max. Both must be positive.
type Policy struct{ Min, Max time.Duration }

// Delay returns the delay after n doublings. A negative n counts as zero.
func (p Policy) Delay(n int) time.Duration {
	n = max(n, 0)
	if p.Min > p.Max>>n { // also rules out overflow
		return p.Max
	}
	return p.Min << n
}

// Start returns a Sequence whose first delay is Min.
func (p Policy) Start() Sequence { return Sequence{policy: p} }

// Sequence yields the successive delays of a Policy. It is not safe for concurrent use.
type Sequence struct {
	policy    Policy
	doublings int
}

// Next returns the next delay.
func (s *Sequence) Next() time.Duration {
	d := s.policy.Delay(s.doublings)
	if d < s.policy.Max {
		s.doublings++
	}
	return d
}

// Reset restarts the sequence at Min.
func (s *Sequence) Reset() { s.doublings = 0 }

// FullJitter returns a delay in (0, d]. d must be positive.
func FullJitter(d time.Duration, random uint64) time.Duration {
	return time.Duration(random%uint64(d)) + 1
}

// EqualJitter returns a delay in (d/2, d]. d must be positive.
func EqualJitter(d time.Duration, random uint64) time.Duration {
	return d/2 + FullJitter(d-d/2, random)
}

// CenteredJitter returns a delay in (d/2, 3d/2], whose mean is d. d must be positive.
func CenteredJitter(d time.Duration, random uint64) time.Duration {
	return d/2 + FullJitter(d, random)
}
