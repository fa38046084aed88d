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
	// A read is hedged after hedgeFactor times the recent p95 latency, but no sooner than
	// minHedgeDelay. In a healthy cluster, this affects about 1% of reads.
	hedgeFactor   = 2
	minHedgeDelay = 2 * time.Millisecond
	// hedgeSamples is the number of reads needed before a node's latency estimate is used.
	hedgeSamples = 20
)

// HedgeShare sets the maximum fraction of gets, from 0 to 1, that are also sent to a second node
// because the first is slower than usual. Zero disables hedging. The default is
// [DefaultHedgeShare]. Writes and multi-item calls are never hedged.
func HedgeShare(share float64) Option {
	return func(o *options) { o.hedgeShare = min(max(share, 0), 1) }
}

// hedgeState holds a Client's hedging budget and delay.
type hedgeState struct {
	share float64 // see HedgeShare

	mu     sync.Mutex
	tokens float64        // remaining budget
	delay  cachedDuration // wait before hedging; 0 disables hedging
}

// deposit credits the hedging budget, a token bucket, after a successful read. Each read earns a
// fraction of a token (see HedgeShare), and each hedged read costs a whole one.
func (h *hedgeState) deposit() {
	h.mu.Lock()
	h.tokens = min(h.tokens+h.share, hedgeBurst)
	h.mu.Unlock()
}

// tryWithdraw spends one hedge. It returns false if the budget is exhausted.
func (h *hedgeState) tryWithdraw() bool {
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
func (h *hedgeState) hedgeDelay(p *pool, now time.Time) time.Duration {
	return h.delay.get(now, func() time.Duration {
		return computeHedgeDelay(p.latencies(func(e *endpoint) time.Duration { return e.readLatency.value }))
	})
}

// computeHedgeDelay computes the hedge delay from each node's p95 latency. It uses the median, so
// that one slow node does not raise the delay for all reads.
func computeHedgeDelay(times []time.Duration) time.Duration {
	if median := medianTime(times, 2); median > 0 {
		return max(hedgeFactor*median, minHedgeDelay)
	}
	return 0
}

// quantile is a streaming estimator of the p95 latency. The estimate starts as the p95 of the first
// hedgeSamples samples. After that, each sample above the estimate raises it by 19 steps, and any
// other sample lowers it by one step. The two cancel out when 1 in 20 samples is above the
// estimate, which is the p95. The endpoint's mutex guards it.
type quantile struct {
	value time.Duration // 0 until there are hedgeSamples samples
	n     int           // number of entries in initialSamples
	first [hedgeSamples]time.Duration
}

// quantileSteps sets the step size to 1/quantileSteps of the estimate. The step is small enough for
// a stable estimate, and large enough to track a change within 100 samples.
const quantileSteps = 80

func (q *quantile) add(d time.Duration) {
	if q.n < hedgeSamples {
		q.first[q.n] = d
		if q.n++; q.n == hedgeSamples {
			slices.Sort(q.first[:])
			q.value = q.first[hedgeSamples-2]
		}
		return
	}
	step := max(q.value/quantileSteps, 1)
	if d > q.value {
		q.value = min(q.value+19*step, d)
	} else {
		q.value = max(q.value-step, d)
	}
}

// sampleRead records the latency of a read, or a lower bound on it.
func (e *endpoint) sampleRead(d time.Duration) {
	e.mu.Lock()
	e.readLatency.add(d)
	e.mu.Unlock()
}

// sender sends one attempt of a call to one node.
type sender[T any] func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (T, error)

// sendHedged sends an attempt to e. If the call may be hedged and e does not respond within the
// hedge delay, it also sends the attempt to the next node on the route. The first successful
// response wins, and cancel stops the other request, since both use ctx. responder is the node
// whose reply is returned. If no request succeeds, the error is the one from e.
func sendHedged[T any](
	ctx context.Context, cancel context.CancelFunc, p *retryState, e *endpoint, send sender[T],
	opts ...grpc.CallOption,
) (reply T, responder *endpoint, err error) {
	c := p.client
	if !p.call.hedge || c.hedges.share == 0 {
		reply, err = send(ctx, e, opts...)
		return reply, e, err
	}
	start := time.Now()
	delay := c.hedges.hedgeDelay(c.pool, start)
	if delay == 0 || len(p.route) == 1 {
		reply, err = send(ctx, e, opts...)
		c.hedges.readDone(e, time.Since(start), err)
		return reply, e, err
	}
	h := hedge[T]{client: c, addr: p.route[p.next]}
	h.running.Add(1)
	timer := time.AfterFunc(delay, func() { h.run(ctx, cancel, send) })
	reply, err = send(ctx, e, opts...)
	took := time.Since(start)
	if !timer.Stop() {
		if err == nil {
			cancel()
		}
		h.running.Wait()
	}
	if h.sent {
		p.next = (p.next + 1) % len(p.route)
		p.tries++
	}
	if err == nil || !h.won {
		c.hedges.readDone(e, took, err)
		return reply, e, err
	}
	c.counters.hedgesWon.Add(1)
	e.sampleRead(took) // a lower bound on the latency
	p.recordLatency(e, took, time.Now())
	p.recordLatency(h.endpoint, h.took, time.Now())
	c.hedges.readDone(h.endpoint, h.took, nil)
	return h.reply, h.endpoint, nil
}

// readDone records a completed read that was eligible for hedging.
func (h *hedgeState) readDone(responder *endpoint, took time.Duration, err error) {
	if err == nil {
		responder.sampleRead(took)
		h.deposit()
	}
}

// hedge is the second request of a hedged read, sent to another node because the first is slow.
type hedge[T any] struct {
	client *Client
	addr   string
	// running is done when run returns. Wait for it before reading the fields below.
	running  sync.WaitGroup
	sent     bool
	won      bool
	endpoint *endpoint
	reply    T
	took     time.Duration
}

// run sends the hedged request if the node is healthy and the budgets allow it. If that request
// succeeds, run cancels the original one.
func (h *hedge[T]) run(ctx context.Context, cancel context.CancelFunc, send sender[T]) {
	defer h.running.Done()
	start := time.Now()
	e, err := h.client.pool.get(h.addr)
	if err != nil || e.avoided(start) || ctx.Err() != nil || !h.client.budget.hasHeadroom() ||
		!h.client.hedges.tryWithdraw() {
		return
	}
	h.sent, h.endpoint = true, e
	h.client.counters.hedges.Add(1)
	if h.reply, err = send(ctx, e); err == nil {
		h.won, h.took = true, time.Since(start)
		cancel()
	}
}
