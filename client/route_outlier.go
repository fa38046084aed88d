package client

import (
	"slices"
	"sync"
	"time"
)

const (
	// A response is slow if it takes longer than both minSlowThreshold and slowLatencyFactor times
	// the typical latency across nodes.
	slowLatencyFactor = 4
	minSlowThreshold  = 50 * time.Millisecond
	// maxConsecutiveSlow is the number of consecutive slow responses after which a node is marked
	// slow.
	maxConsecutiveSlow = 2
	// A brief stall on a node, such as a GC pause, delays all calls in flight at once. If the stall
	// lasts at most maxToleratedPause, those calls together count as one slow response, so the node
	// is not marked slow. Routing around the node would cost more than the stall did, especially in
	// linearizable buckets, where a new coordinator needs extra round trips per item.
	maxToleratedPause = 250 * time.Millisecond
	// A slow node is probed after minProbeDelay. The interval doubles, up to maxProbeDelay, each
	// time the node is found slow again. It resets once the node has been healthy for
	// probeDelayResetWindow.
	minProbeDelay         = time.Second
	maxProbeDelay         = 30 * time.Second
	probeDelayResetWindow = 30 * time.Second
)

// outlierState tracks whether a node is much slower than the others. Such a node is marked slow
// ("ejected"), and calls try it last. The endpoint's mutex guards these fields.
type outlierState struct {
	latency         time.Duration // smoothed single-item latency; 0 if unknown
	consecutiveSlow int           // consecutive slow responses
	lastSlowAt      time.Time     // when consecutiveSlow was last incremented
	ejected         bool          // true while the node is marked slow
	// While the node is marked slow, nextProbeAt is the time of the next probe and probeDelay is
	// the interval between probes.
	nextProbeAt time.Time
	probeDelay  time.Duration
	// readmittedAt is when the node last passed a probe and stopped being marked slow.
	readmittedAt time.Time
}

// slowThreshold returns the latency above which a response is slow, given the typical latency
// across nodes (0 if unknown).
func slowThreshold(typical time.Duration) time.Duration {
	return max(slowLatencyFactor*typical, minSlowThreshold)
}

// recordLatency records that the node responded, or timed out, after d. typical is the median
// latency across nodes, or 0 if unknown. Repeated slow responses mark the node slow.
func (s *outlierState) recordLatency(d, typical time.Duration, now time.Time) {
	if s.latency == 0 {
		s.latency = d
	}
	s.latency += (d - s.latency) / 8
	if typical == 0 || d <= slowThreshold(typical) {
		s.consecutiveSlow = 0
		return
	}
	if s.consecutiveSlow > 0 && d <= maxToleratedPause && now.Add(-d).Before(s.lastSlowAt) {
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
	if s.probeDelay == 0 || now.Sub(s.readmittedAt) > probeDelayResetWindow {
		s.probeDelay = minProbeDelay
	} else {
		s.probeDelay = min(2*s.probeDelay, maxProbeDelay)
	}
	s.ejected, s.consecutiveSlow, s.nextProbeAt = true, 0, now.Add(s.probeDelay)
}

// onProbe records the result of probing a slow node.
func (s *outlierState) onProbe(healthy bool, now time.Time) {
	if !s.ejected {
		return
	}
	if !healthy {
		s.probeDelay = min(2*s.probeDelay, maxProbeDelay)
		s.nextProbeAt = now.Add(s.probeDelay)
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
func (p *endpointPool) medianLatency(now time.Time) time.Duration {
	return p.cachedMedianLatency.get(now, func() time.Duration {
		return medianDuration(p.latencies(func(e *endpoint) time.Duration { return e.outlier.latency }), 3)
	})
}

// medianDuration returns the median of times, or 0 if there are fewer than minSamples.
func medianDuration(times []time.Duration, minSamples int) time.Duration {
	if len(times) < minSamples {
		return 0
	}
	slices.Sort(times)
	return times[(len(times)-1)/2]
}
