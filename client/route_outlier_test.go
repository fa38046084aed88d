package client

import (
	"testing"
	"time"
)

const baselineLatency = 10 * time.Millisecond

func TestSlowNodeIsEjected(t *testing.T) {
	now := time.Unix(1000, 0)
	var s outlierState
	s.recordLatency(baselineLatency, baselineLatency, now)
	s.recordLatency(slowThreshold(baselineLatency)+1, baselineLatency, now)
	s.recordLatency(baselineLatency, baselineLatency, now)
	s.recordLatency(slowThreshold(baselineLatency)+1, baselineLatency, now)
	if s.ejected {
		t.Fatal("ejected for slow replies that were not consecutive")
	}
	now = now.Add(slowThreshold(baselineLatency) + 1) // the next call starts after that reply
	s.recordLatency(slowThreshold(baselineLatency)+1, baselineLatency, now)
	if !s.ejected || s.nextProbeAt != now.Add(minProbeDelay) {
		t.Fatalf("%+v", s)
	}

	// The node stays ejected while probes are slow, and the probe delay backs off exponentially.
	for _, pause := range []time.Duration{2, 4, 8, 16, 30, 30} {
		now = s.nextProbeAt
		if s.onProbe(false, now); !s.ejected || s.nextProbeAt != now.Add(pause*time.Second) {
			t.Fatalf("due after %v, want %v s", s.nextProbeAt.Sub(now), int(pause))
		}
	}
	now = s.nextProbeAt
	if s.onProbe(true, now); s.ejected || s.latency != 0 {
		t.Fatalf("%+v", s)
	}

	// An ejection soon after recovery keeps the backoff. A later one resets it.
	now = now.Add(probeDelayResetWindow)
	recordSlowReplies(&s, now)
	if s.nextProbeAt != now.Add(maxProbeDelay) {
		t.Errorf("ejected for %v after a relapse", s.nextProbeAt.Sub(now))
	}
	s.onProbe(true, now)
	now = now.Add(probeDelayResetWindow + 1)
	recordSlowReplies(&s, now)
	if s.nextProbeAt != now.Add(minProbeDelay) {
		t.Errorf("ejected for %v long after the last time", s.nextProbeAt.Sub(now))
	}
}

func TestShortPauseDoesNotEjectNode(t *testing.T) {
	for pause, wantEjected := range map[time.Duration]bool{60 * time.Millisecond: false, maxToleratedPause: false,
		maxToleratedPause +
			1: true} {
		now := time.Unix(1000, 0)
		var s outlierState
		for range 64 {
			now = now.Add(10 * time.Microsecond)
			s.recordLatency(pause, baselineLatency, now)
		}
		if s.ejected != wantEjected {
			t.Errorf("64 calls have waited for one pause of %v: ejected = %v", pause, s.ejected)
		}
	}
}

func TestBusyNodeThatStaysSlowIsEjected(t *testing.T) {
	var s outlierState
	for ms := range int64(61) { // one reply per millisecond, each with 60 ms latency
		if s.recordLatency(60*time.Millisecond, baselineLatency, time.UnixMilli(ms)); s.ejected != (ms == 60) {
			t.Fatalf("after %d ms ejected = %v", ms, s.ejected)
		}
	}
}

func recordSlowReplies(s *outlierState, now time.Time) {
	for range maxConsecutiveSlow {
		s.recordLatency(time.Second, baselineLatency, now)
	}
}

func TestUniformLatencyEjectsNoNode(t *testing.T) {
	now := time.Unix(1000, 0)
	var s outlierState
	for range 100 {
		s.recordLatency(time.Second, 300*time.Millisecond, now)
		s.recordLatency(minSlowThreshold, time.Millisecond, now)
		s.recordLatency(time.Minute, 0, now) // no baseline latency
	}
	if s.ejected {
		t.Error("ejected a node that is not an outlier")
	}
}

func TestMedianDuration(t *testing.T) {
	if got := medianDuration([]time.Duration{1, 1000}, 3); got != 0 {
		t.Errorf("of two: %v", got)
	}
	if got := medianDuration([]time.Duration{900, 3, 800, 1, 2}, 3); got != 3 {
		t.Errorf("of five: %v", got)
	}
	if got := medianDuration([]time.Duration{900, 3, 800, 1}, 3); got != 3 {
		t.Errorf("of four: %v", got)
	}
}

func TestAttemptTimeoutReduction(t *testing.T) {
	for typical, want := range map[time.Duration]time.Duration{
		0: baseAttemptTimeout, time.Millisecond: minAttemptTimeout,
		30 * time.Millisecond: 150 * time.Millisecond, time.Second: baseAttemptTimeout,
	} {
		if got := baseAttemptTimeout - attemptTimeoutReduction(typical); got != want {
			t.Errorf("attempt timeout is %v at a typical latency of %v, want %v", got, typical, want)
		}
	}
}
