package budget

import "time"

// throttle derives the repair rate from client latency. Each sample raises the rate by 25% if
// latency is acceptable, and halves the rate otherwise. The increase is multiplicative because the
// rates of a busy and an idle node are orders of magnitude apart. Additive increase would be too
// slow.
//
// Latency is compared with a baseline that is measured while repair is idle. The baseline therefore
// adapts to slowdowns that repair did not cause. throttle does no I/O and reads no clock.
type throttle struct {
	maxRate     float64 // bytes per second
	maxSlowdown float64 // allowed latency as a multiple of baselineP99; 0 disables the throttle
	// baselineP99 is the usual p99 latency, or 0 if unknown. idleRequests counts the requests that were
	// measured while no repair was running, up to minIdleRequests.
	baselineP99  time.Duration
	idleRequests int
	rate         float64 // current limit in bytes per second
	// hadClientLoad is whether the previous sample had at least minSampleRequests requests.
	hadClientLoad bool
}

// latencySample summarizes recent client requests.
type latencySample struct {
	p99 time.Duration // 99th percentile latency
	// secondSlowest is the latency that two requests reached. In a sample of fewer than 100 requests, p99
	// is the slowest request, and one outlier does not show that repair slows clients.
	secondSlowest   time.Duration
	requests        int  // the short requests, from which p99 is taken
	volume          int  // all traffic; see Budget.ObserveTraffic
	repairIdle      bool // no repair ran during the sample
	peerClientsSlow bool // a peer reported that this node's repair slows its clients
}

const (
	// minSampleRequests is the number of requests needed for a sample to be meaningful.
	minSampleRequests = 20
	// negligibleLatency is the latency up to which a sample never counts as slow.
	negligibleLatency = time.Millisecond
	// The baseline is a moving average over about baselineSamples samples. Each sample is capped at
	// twice the baseline, so that a latency spike does not distort it.
	baselineSamples = 8
	// minIdleRequests is the number of requests that a baseline needs before it can be frozen. Fewer
	// may miss the tail altogether, and every later sample would then look slow.
	minIdleRequests = 500
	// With active clients, repair starts at 1/16 of the maximum rate. It never drops below 1/256,
	// so that it finishes even if requests are slow for another reason.
	startRateDivisor = 16
	minRateDivisor   = 256
	increaseFactor   = 1.25
	decreaseFactor   = 0.5
)

// observe updates the rate from a sample and reports whether client latency was too high.
func (t *throttle) observe(s latencySample) (slow bool) {
	if t.maxSlowdown == 0 {
		return false
	}
	busy := max(s.requests, s.volume) >= minSampleRequests
	if s.requests >= minSampleRequests {
		t.updateBaseline(s)
		slow = t.isSlow(min(s.p99, s.secondSlowest))
	}
	switch start := t.maxRate / startRateDivisor; {
	case busy && s.repairIdle && !s.peerClientsSlow:
		t.rate = start
	case busy && !t.hadClientLoad: // clients just became active
		t.rate = min(t.rate, start)
	case s.peerClientsSlow, slow:
		t.rate = max(t.rate*decreaseFactor, t.maxRate/minRateDivisor)
	case !busy:
		t.rate = t.maxRate // too few clients to protect
	default:
		t.rate = min(t.rate*increaseFactor, t.maxRate)
	}
	t.hadClientLoad = busy
	return slow
}

// updateBaseline adds s to the moving average in t.baselineP99. Normally it uses only samples taken
// while repair was idle. But repair may never be idle, so until those samples have minIdleRequests
// requests, it also uses samples taken while repair ran at or below its starting rate.
func (t *throttle) updateBaseline(s latencySample) {
	switch {
	case !s.repairIdle && (t.idleRequests >= minIdleRequests || t.rate > t.maxRate/startRateDivisor):
	case t.baselineP99 == 0, s.repairIdle && t.idleRequests == 0:
		t.baselineP99 = s.p99
	default:
		t.baselineP99 += (min(s.p99, 2*t.baselineP99) - t.baselineP99) / baselineSamples
	}
	if s.repairIdle {
		t.idleRequests = min(t.idleRequests+s.requests, minIdleRequests)
	}
}

// isSlow reports whether p99 is too high. The threshold is halfway between the baseline and the
// maximum allowed latency. The throttle speeds repair up until latency crosses the threshold and
// then slows it down, so latency often overshoots. The lower threshold leaves a margin for that
// overshoot.
func (t *throttle) isSlow(p99 time.Duration) bool {
	return t.baselineP99 > 0 && p99 > negligibleLatency && float64(p99) > (1+t.maxSlowdown)/2*float64(t.baselineP99)
}
