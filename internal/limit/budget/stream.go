package budget

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// While clients are active, range streaming uses slow start: its rate doubles every rampInterval up
// to the configured limit, and halves while client latency is too high. Latency feedback lags by
// seconds, so at full speed a short rebalance would hurt clients and finish before the throttle
// could react. Besides bytes, the limiter also limits requests to source nodes, whose cost is
// counted in units called steps. Bytes alone would not suffice, because two nodes that already
// share most items read a lot but send little.
const (
	initialByteRate        = 1 << 20 // bytes per second
	initialRequestCostRate = 8       // steps per second
	rampInterval           = 10 * time.Second
	maxDoublings           = 21
	// CompareRequestCost and PageRequestCost are the request costs to pass to
	// StreamLimiter.WaitForRequest. Fetching a page of items costs as much as two hash comparisons,
	// because the source reads it and the receiver merges it.
	CompareRequestCost = 1
	PageRequestCost    = 2
	// sourceClientsTTL is how long a source's report of active clients remains valid. A source node
	// re-evaluates its client load about that often.
	sourceClientsTTL = 2 * time.Second
)

// StreamLimiter paces the ranges streamed to this node during a rebalance. It also considers the
// clients of the source nodes, because a joining node has no clients but reads from nodes that do.
type StreamLimiter struct {
	b              *Budget
	byteLimiter    ByteLimiter
	requestLimiter *rate.Limiter

	mu        sync.Mutex
	slowStart slowStart
	lastUsed  time.Time // time of the last call to updateRatesLocked
	// sourceReplied is set once any source has replied. lastSourceClientsTime is when a source last
	// reported active clients.
	sourceReplied         bool
	lastSourceClientsTime time.Time
}

// slowStart tracks how many times the initial streaming rate has been doubled. It does no I/O and
// reads no clock.
type slowStart struct {
	doublings     int
	intervalStart time.Time
	// numReports counts the client load reports in the current interval, and numSlowReports the
	// ones with high latency. A single report is noisy: one request in fifty may be slow by chance,
	// and with several nodes that is nearly always true of one of them.
	numReports, numSlowReports int
}

func (g *slowStart) observe(slow bool) {
	if g.numReports++; slow {
		g.numSlowReports++
	}
}

// maybeAdjust updates the streaming rate once per rampInterval. It halves the rate if more than
// half of the reports were slow, which means that latency is at its limit (see throttle.isSlow). It
// doubles the rate if at most a third were slow.
func (g *slowStart) maybeAdjust(now time.Time) {
	if now.Sub(g.intervalStart) < rampInterval {
		return
	}
	n := g.doublings
	switch {
	case 2*g.numSlowReports > g.numReports:
		n = max(n-1, 0)
	case 3*g.numSlowReports <= g.numReports:
		n = min(n+1, maxDoublings)
	}
	*g = slowStart{doublings: n, intervalStart: now}
}

// Begin marks the start of streaming. It resets the rate to its initial value, unless streaming was
// active within rampInterval. Committing a new ring epoch interrupts streaming, which resumes at
// once with the remaining ranges; the exception lets it keep its rate.
func (p *StreamLimiter) Begin() {
	now := p.b.settings.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.lastUsed) >= rampInterval {
		p.slowStart, p.sourceReplied = slowStart{intervalStart: now}, false
	}
}

// WaitForRequest blocks until the next request may be sent to a source. steps is the cost of that
// request, and cost is the size in bytes of the previous page.
func (p *StreamLimiter) WaitForRequest(ctx context.Context, steps, cost int) error {
	p.UpdateRates()
	if err := p.requestLimiter.WaitN(ctx, steps); err != nil || p.b.settings.StreamRate == 0 {
		return err
	}
	return p.b.WaitForThrottle(ctx, cost)
}

// UpdateRates recomputes the rate limits. It should be called about once a second while streaming.
func (p *StreamLimiter) UpdateRates() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateRatesLocked(p.b.settings.Now())
}

// WaitBytes blocks until the byte rate admits the given size. It is called after a page is fetched,
// because the size is not known in advance.
func (p *StreamLimiter) WaitBytes(ctx context.Context, bytes int) error {
	return p.byteLimiter.WaitBytes(ctx, bytes)
}

// ObserveSource records the client load reported by a source. If there are no clients, the first
// report raises the rate to the configured maximum.
func (p *StreamLimiter) ObserveSource(clients, slow bool) {
	localClients, localSlow := p.b.ClientLoad()
	now := p.b.settings.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sourceReplied = true
	if clients {
		p.lastSourceClientsTime = now
		p.slowStart.observe(slow)
	}
	if localClients {
		p.slowStart.observe(localSlow)
	}
	p.updateRatesLocked(now)
}

// NoClients reports whether neither this node nor any source has active clients. It returns false
// until a source has replied.
func (p *StreamLimiter) NoClients() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.noClientsLocked(p.b.settings.Now())
}

func (p *StreamLimiter) noClientsLocked(now time.Time) bool {
	localClients, _ := p.b.ClientLoad()
	return !localClients && p.sourceReplied && now.Sub(p.lastSourceClientsTime) >= sourceClientsTTL
}

// updateRatesLocked sets the byte and step rates. If the configured rate is 0, both stay unlimited.
// The caller must hold p.mu.
func (p *StreamLimiter) updateRatesLocked(now time.Time) {
	p.lastUsed = now
	p.slowStart.maybeAdjust(now)
	maxRate := p.b.settings.StreamRate
	switch {
	case maxRate == 0:
	case p.noClientsLocked(now):
		p.byteLimiter.SetLimit(rate.Limit(maxRate))
		p.requestLimiter.SetLimit(rate.Inf)
	default:
		p.byteLimiter.SetLimit(rate.Limit(min(maxRate, initialByteRate<<p.slowStart.doublings)))
		p.requestLimiter.SetLimit(rate.Limit(int64(initialRequestCostRate) << p.slowStart.doublings))
	}
}
