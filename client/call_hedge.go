package client

import (
	"slices"
	"time"

	"github.com/starling-db/starling/internal/limit/hedge"
)

// Limits on hedged reads. A slow read is also sent to a second node, and the first response is
// used.
const (
	// DefaultHedgeShare is the default for [HedgeShare], the maximum fraction of gets that are
	// hedged.
	DefaultHedgeShare = hedge.DefaultShare
	// A read is hedged after hedgeDelayFactor times the recent p95 latency, but no sooner than
	// minHedgeDelay. In a healthy cluster, this affects about 1% of reads.
	hedgeDelayFactor = 2
	minHedgeDelay    = 2 * time.Millisecond
	// minLatencySamples is the number of reads needed before a node's latency estimate is used.
	minLatencySamples = 20
)

// HedgeShare sets the maximum fraction of gets, from 0 to 1, that are also sent to a second node
// because the first is slower than usual. Zero disables hedging. The default is
// [DefaultHedgeShare]. It does not affect the retry of a call whose node stays silent.
func HedgeShare(share float64) Option {
	return func(o *options) { o.hedgeShare = min(max(share, 0), 1) }
}

// hedgeState holds a Client's hedging budget and delay.
type hedgeState struct {
	maxHedgeFraction float64 // see HedgeShare

	budget hedge.Budget
	delay  cachedDuration // wait before hedging; 0 disables hedging
}

// hedgeDelay returns how long to wait before hedging a read, or 0 if the typical latency is not yet
// known.
func (h *hedgeState) hedgeDelay(p *endpointPool, now time.Time) time.Duration {
	return h.delay.get(now, func() time.Duration {
		return computeHedgeDelay(p.latencies(func(e *endpoint) time.Duration { return e.readLatency.value }))
	})
}

// computeHedgeDelay computes the hedge delay from each node's p95 latency. It uses the median, so
// that one slow node does not raise the delay for all reads.
func computeHedgeDelay(times []time.Duration) time.Duration {
	if median := medianDuration(times, 2); median > 0 {
		return max(hedgeDelayFactor*median, minHedgeDelay)
	}
	return 0
}

// p95Estimator is a streaming estimator of the p95 latency. The estimate starts as the p95 of the
// first minLatencySamples samples. After that, each sample above the estimate raises it by 19
// steps, and any other sample lowers it by one step. The two cancel out when 1 in 20 samples is
// above the estimate, which is the p95. The endpoint's mutex guards it.
type p95Estimator struct {
	value             time.Duration // 0 until there are minLatencySamples samples
	numInitialSamples int           // number of entries in initialSamples
	initialSamples    [minLatencySamples]time.Duration
}

// p95StepDivisor sets the step by which a p95Estimator adjusts its estimate: one step is the
// current estimate divided by p95StepDivisor. The step is small enough for a stable estimate, and
// large enough to track a change within 100 samples.
const p95StepDivisor = 80

func (q *p95Estimator) add(d time.Duration) {
	if q.numInitialSamples < minLatencySamples {
		q.initialSamples[q.numInitialSamples] = d
		if q.numInitialSamples++; q.numInitialSamples == minLatencySamples {
			slices.Sort(q.initialSamples[:])
			q.value = q.initialSamples[minLatencySamples-2]
		}
		return
	}
	step := max(q.value/p95StepDivisor, 1)
	if d > q.value {
		q.value = min(q.value+19*step, d)
	} else {
		q.value = max(q.value-step, d)
	}
}

// recordReadLatency records the latency of a read. For an abandoned read, d is the time waited.
func (e *endpoint) recordReadLatency(d time.Duration) {
	e.mu.Lock()
	e.readLatency.add(d)
	e.mu.Unlock()
}

// delayBeforeHedge returns how long an attempt waits before it is hedged, or 0 if it is not hedged.
func (p *retryState) delayBeforeHedge(now time.Time) time.Duration {
	c := p.client
	if !p.call.allowHedge || c.hedges.maxHedgeFraction == 0 || len(p.route) == 1 {
		return 0
	}
	return c.hedges.hedgeDelay(c.pool, now)
}

// admitHedge reports whether the next node is healthy, and the retry and hedging budgets allow a hedged read.
func (p *retryState) admitHedge() bool {
	c := p.client
	return !c.pool.shouldAvoid(p.route[p.routeIndex]) && c.retryBudget.hasHeadroom() && c.hedges.budget.TrySpend()
}

// recordCompletedRead records a successful read that was eligible for hedging.
func (h *hedgeState) recordCompletedRead(responder *endpoint, took time.Duration) {
	responder.recordReadLatency(took)
	h.budget.Earn(h.maxHedgeFraction)
}
