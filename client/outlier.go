package client

import (
	"slices"
	"sync"
	"time"
)

const (
	// A response is slow if it takes longer than both minSlowThreshold and slowFactor times the
	// typical latency across nodes.
	slowFactor       = 4
	minSlowThreshold = 50 * time.Millisecond
	// maxConsecutiveSlow is the number of consecutive slow responses after which a node is marked
	// slow.
	maxConsecutiveSlow = 2
	// A pause on a node delays all calls in flight. If the pause lasts at most shortPause, all of
	// those calls together count as one slow response, so the node is not marked slow. Avoiding the
	// node would cost more than the pause did. That is especially true in linearizable buckets,
	// where switching coordinators costs extra round trips per item.
	shortPause = 250 * time.Millisecond
	// A slow node is probed after minEjection. The interval doubles, up to maxEjection, each time
	// the node is found slow again. It resets once the node has been healthy for
	// ejectionResetWindow.
	minEjection         = time.Second
	maxEjection         = 30 * time.Second
	ejectionResetWindow = 30 * time.Second
)

// outlierState tracks whether a node is much slower than the others. Such a node is marked slow
// ("ejected"), and calls try it last. The endpoint's mutex guards it.
type outlierState struct {
	latency         time.Duration // smoothed single-item latency; 0 if unknown
	consecutiveSlow int           // consecutive slow responses
	lastSlowAt      time.Time     // time of the last slow response counted
	ejected         bool
	// While the node is marked slow, nextProbe is the time of the next probe and probeDelay is the
	// interval between probes.
	nextProbe  time.Time
	probeDelay time.Duration
	// readmittedAt is when the node last passed a probe and stopped being marked slow.
	readmittedAt time.Time
}

// slowThreshold returns the latency above which a response is slow, given the typical latency
// across nodes (0 if unknown).
func slowThreshold(typical time.Duration) time.Duration {
	return max(slowFactor*typical, minSlowThreshold)
}

// recordLatency records the latency of a response or the duration of a timeout.
func (s *outlierState) recordLatency(d, typical time.Duration, now time.Time) {
	if s.latency == 0 {
		s.latency = d
	}
	s.latency += (d - s.latency) / 8
	if typical == 0 || d <= slowThreshold(typical) {
		s.consecutiveSlow = 0
		return
	}
	if s.consecutiveSlow > 0 && d <= shortPause && now.Add(-d).Before(s.lastSlowAt) {
		return
	}
	s.lastSlowAt = now
	if s.consecutiveSlow++; s.consecutiveSlow >= maxConsecutiveSlow {
		s.eject(now)
	}
}

// eject marks the node slow, so that it is tried last until it passes a probe.
func (s *outlierState) eject(now time.Time) {
	if s.ejected {
		return
	}
	if s.probeDelay == 0 || now.Sub(s.readmittedAt) > ejectionResetWindow {
		s.probeDelay = minEjection
	} else {
		s.probeDelay = min(2*s.probeDelay, maxEjection)
	}
	s.ejected, s.consecutiveSlow, s.nextProbe = true, 0, now.Add(s.probeDelay)
}

// onProbe records the result of probing a slow node.
func (s *outlierState) onProbe(healthy bool, now time.Time) {
	if !s.ejected {
		return
	}
	if !healthy {
		s.probeDelay = min(2*s.probeDelay, maxEjection)
		s.nextProbe = now.Add(s.probeDelay)
		return
	}
	s.ejected, s.readmittedAt, s.latency, s.consecutiveSlow = false, now, 0, 0
}

// cachedDuration caches a computed duration for durationCacheTTL.
type cachedDuration struct {
	mu         sync.Mutex
	value      time.Duration
	computedAt time.Time
}

const durationCacheTTL = 50 * time.Millisecond

func (t *cachedDuration) get(now time.Time, compute func() time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.computedAt.IsZero() || now.Sub(t.computedAt) >= durationCacheTTL {
		t.value, t.computedAt = compute(), now
	}
	return t.value
}

// medianLatency returns the median latency across nodes. It returns 0 until three nodes have
// responded, because an outlier cannot be identified among fewer.
func (p *pool) medianLatency(now time.Time) time.Duration {
	return p.cachedLatency.get(now, func() time.Duration {
		return medianTime(p.latencies(func(e *endpoint) time.Duration { return e.outlier.latency }), 3)
	})
}

// medianTime returns the median of times, or 0 if there are fewer than minSamples.
func medianTime(times []time.Duration, minSamples int) time.Duration {
	if len(times) < minSamples {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}
