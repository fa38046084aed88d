package client

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc"
)

// Limits on hedged reads. A slow read is also sent to a second node, and the first response is
// used.
const (
	// DefaultHedgeShare is the default for [HedgeShare], the maximum fraction of gets that are
	// hedged.
	DefaultHedgeShare = 0.05
	// hedgeBurst is the maximum burst of hedged reads.
	hedgeBurst = 10
	// A read is hedged after hedgeDelayFactor times the recent p95 latency, but no sooner than
	// minHedgeDelay. In a healthy cluster, this affects about 1% of reads.
	hedgeDelayFactor = 2
	minHedgeDelay    = 2 * time.Millisecond
	// minLatencySamples is the number of reads needed before a node's latency estimate is used.
	minLatencySamples = 20
)

// HedgeShare sets the maximum fraction of gets, from 0 to 1, that are also sent to a second node
// because the first is slower than usual. Zero disables hedging. The default is
// [DefaultHedgeShare]. Writes and multi-item calls are never hedged.
func HedgeShare(share float64) Option {
	return func(o *options) { o.hedgeShare = min(max(share, 0), 1) }
}

// hedgeState holds a Client's hedging budget and delay.
type hedgeState struct {
	maxHedgeFraction float64 // see HedgeShare

	mu     sync.Mutex
	tokens float64        // token bucket balance; each hedged read costs one token
	delay  cachedDuration // wait before hedging; 0 disables hedging
}

// creditBudget credits the hedging budget, a token bucket, after a successful read. Each read earns a
// fraction of a token (see HedgeShare), and each hedged read costs a whole one.
func (h *hedgeState) creditBudget() {
	h.mu.Lock()
	h.tokens = min(h.tokens+h.maxHedgeFraction, hedgeBurst)
	h.mu.Unlock()
}

// trySpendToken takes one token from the hedging budget, to pay for one hedged read. It returns false
// if the budget is exhausted.
func (h *hedgeState) trySpendToken() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.tokens < 1 {
		return false
	}
	h.tokens--
	return true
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

// attemptFunc sends one attempt of a call to one node.
type attemptFunc[T any] func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (T, error)

// sendHedged sends an attempt to e. If the call may be hedged and e does not respond within the
// hedge delay, it also sends the attempt to the next node on the route. The first successful
// response wins, and cancel stops the other request, since both use ctx. responder is the node
// whose reply is returned. If no request succeeds, the error is the one from e.
func sendHedged[T any](
	ctx context.Context, cancel context.CancelFunc, p *retryState, e *endpoint, send attemptFunc[T],
	opts ...grpc.CallOption,
) (reply T, responder *endpoint, err error) {
	c := p.client
	if !p.call.allowHedge || c.hedges.maxHedgeFraction == 0 {
		reply, err = send(ctx, e, opts...)
		return reply, e, err
	}
	start := time.Now()
	delay := c.hedges.hedgeDelay(c.pool, start)
	if delay == 0 || len(p.route) == 1 {
		reply, err = send(ctx, e, opts...)
		c.hedges.recordCompletedRead(e, time.Since(start), err)
		return reply, e, err
	}
	h := hedgedRequest[T]{client: c, addr: p.route[p.routeIndex]}
	h.wg.Add(1)
	timer := time.AfterFunc(delay, func() { h.run(ctx, cancel, send) })
	reply, err = send(ctx, e, opts...)
	took := time.Since(start)
	if !timer.Stop() {
		if err == nil {
			cancel()
		}
		h.wg.Wait()
	}
	if h.sent {
		p.advanceRoute()
		p.numAttempts++
	}
	if err == nil || !h.succeeded {
		c.hedges.recordCompletedRead(e, took, err)
		return reply, e, err
	}
	c.metrics.hedgesWon.Add(1)
	e.recordReadLatency(took) // e lost the race, so its real latency is at least this long
	p.recordLatency(e, took, time.Now())
	p.recordLatency(h.endpoint, h.latency, time.Now())
	c.hedges.recordCompletedRead(h.endpoint, h.latency, nil)
	return h.reply, h.endpoint, nil
}

// recordCompletedRead records a completed read that was eligible for hedging.
func (h *hedgeState) recordCompletedRead(responder *endpoint, took time.Duration, err error) {
	if err == nil {
		responder.recordReadLatency(took)
		h.creditBudget()
	}
}

// hedgedRequest is the second request of a hedged read, sent to another node because the first is
// slow.
type hedgedRequest[T any] struct {
	client *Client
	addr   string
	// wg tracks the goroutine that sends the request. Wait for it before reading the fields
	// below.
	wg        sync.WaitGroup
	sent      bool
	succeeded bool
	endpoint  *endpoint
	reply     T
	latency   time.Duration
}

// run sends the hedged request if the node is healthy and the retry and hedging budgets allow it.
// If that request succeeds, run cancels the original one.
func (h *hedgedRequest[T]) run(ctx context.Context, cancel context.CancelFunc, send attemptFunc[T]) {
	defer h.wg.Done()
	start := time.Now()
	e, err := h.client.pool.getOrCreate(h.addr)
	if err != nil || e.shouldAvoid(start) || ctx.Err() != nil || !h.client.retryBudget.hasHeadroom() ||
		!h.client.hedges.trySpendToken() {
		return
	}
	h.sent, h.endpoint = true, e
	h.client.metrics.hedges.Add(1)
	if h.reply, err = send(ctx, e); err == nil {
		h.succeeded, h.latency = true, time.Since(start)
		cancel()
	}
}
