package budget

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"
)

// While clients are active, range streaming uses slow start: the rate doubles every rampInterval up
// to the configured limit, and halves while client latency is too high. Latency feedback lags by
// seconds. If streaming started at full speed, a short rebalance would hurt clients and finish
// before the throttle could react.
//
// StreamLimiter limits both the bytes received and the requests sent to source nodes. A byte limit
// alone is not enough: two nodes that already share most items read a lot but send little. Requests
// are weighted by cost, where a Merkle hash comparison costs one unit.
const (
	initialByteRate        = 1 << 20 // bytes per second
	initialRequestCostRate = 8       // request cost units per second
	rampInterval           = 10 * time.Second
	maxDoublings           = 21
	// CompareRequestCost and PageRequestCost are the relative costs of the two kinds of streaming
	// request; see StreamLimiter.WaitForRequest. Fetching a page of items costs twice as much as
	// comparing hashes, because the source must read the page and the receiver must merge it.
	CompareRequestCost = 1
	PageRequestCost    = 2
	// When a node that this node streams from reports that it is serving clients, the report
	// remains valid for sourceLoadReportTTL. Nodes re-evaluate their client load about that often.
	sourceLoadReportTTL = 2 * time.Second
)

// StreamLimiter limits the rate at which ranges are streamed to this node during a rebalance. It
// considers client load on the source nodes as well as on this node. A joining node has no clients
// yet, but streaming to it can slow down the clients of the source nodes.
type StreamLimiter struct {
	budget         *Budget
	byteLimiter    ByteLimiter
	requestLimiter *rate.Limiter

	mu        sync.Mutex
	slowStart slowStart
	lastUsed  time.Time // time of the last call to updateRatesLocked
	// sourceReplied is set once any source has replied. sourceLastHadClientsAt is when a source
	// last reported active clients.
	sourceReplied          bool
	sourceLastHadClientsAt time.Time
}

// slowStart tracks how many times the initial streaming rate has been doubled. It does no I/O and
// reads no clock.
type slowStart struct {
	doublings     int
	intervalStart time.Time
	// This node and the source nodes report whether their clients' latency is too high. numReports
	// counts the reports in the current interval, and numSlowReports counts the reports of high
	// latency. A single report is too noisy to act on: its p99 may be based on only 50 requests, so
	// one outlier is enough, and among several nodes there is nearly always one outlier.
	numReports, numSlowReports int
}

func (g *slowStart) observe(slow bool) {
	if g.numReports++; slow {
		g.numSlowReports++
	}
}

// maybeAdjust updates the streaming rate once per rampInterval. If more than half of the client
// load reports were slow, client latency has reached its limit (see throttle.isSlow), and the rate
// is halved. If at most a third were slow, the rate is doubled.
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

// BeginSlowStart marks the start of streaming and resets the rate to its initial value. It skips
// the reset if streaming was active within the last rampInterval. Each new ring epoch briefly
// interrupts streaming, and such an interruption should not restart slow start.
func (p *StreamLimiter) BeginSlowStart() {
	now := p.budget.settings.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	if now.Sub(p.lastUsed) >= rampInterval {
		p.slowStart, p.sourceReplied = slowStart{intervalStart: now}, false
	}
}

// WaitForRequest blocks until the next request may be sent to a source node. requestCost is the
// weight of that request: CompareRequestCost or PageRequestCost. prevPageBytes is the size in bytes
// of the previously fetched page of items, which is charged to [Budget.WaitForThrottle].
func (p *StreamLimiter) WaitForRequest(ctx context.Context, requestCost, prevPageBytes int) error {
	p.UpdateRates()
	if err := p.requestLimiter.WaitN(ctx, requestCost); err != nil || p.budget.settings.StreamRate == 0 {
		return err
	}
	return p.budget.WaitForThrottle(ctx, prevPageBytes)
}

// UpdateRates recomputes the rate limits. It should be called about once a second while streaming.
func (p *StreamLimiter) UpdateRates() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateRatesLocked(p.budget.settings.Now())
}

// WaitBytes blocks until the byte rate admits the given size. It is called after a page is fetched,
// because the size is not known in advance.
func (p *StreamLimiter) WaitBytes(ctx context.Context, bytes int) error {
	return p.byteLimiter.WaitBytes(ctx, bytes)
}

// ObserveSourceLoad records a source node's report of whether it has active clients and whether
// their latency is too high. If neither the sources nor this node have clients, slow start is
// skipped and the rate rises to the configured maximum at once.
func (p *StreamLimiter) ObserveSourceLoad(hasClients, slow bool) {
	localClients, localSlow := p.budget.ClientLoad()
	now := p.budget.settings.Now()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sourceReplied = true
	if hasClients {
		p.sourceLastHadClientsAt = now
		p.slowStart.observe(slow)
	}
	if localClients {
		p.slowStart.observe(localSlow)
	}
	p.updateRatesLocked(now)
}

// ClientsIdle reports whether neither this node nor any source has active clients. It returns false
// until a source has replied.
func (p *StreamLimiter) ClientsIdle() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.clientsIdleLocked(p.budget.settings.Now())
}

func (p *StreamLimiter) clientsIdleLocked(now time.Time) bool {
	localClients, _ := p.budget.ClientLoad()
	return !localClients && p.sourceReplied && now.Sub(p.sourceLastHadClientsAt) >= sourceLoadReportTTL
}

// updateRatesLocked sets the rates of byteLimiter and requestLimiter. If Settings.StreamRate is 0,
// both stay unlimited. The caller must hold p.mu.
func (p *StreamLimiter) updateRatesLocked(now time.Time) {
	p.lastUsed = now
	p.slowStart.maybeAdjust(now)
	maxRate := p.budget.settings.StreamRate
	switch {
	case maxRate == 0:
	case p.clientsIdleLocked(now):
		p.byteLimiter.SetLimit(rate.Limit(maxRate))
		p.requestLimiter.SetLimit(rate.Inf)
	default:
		p.byteLimiter.SetLimit(rate.Limit(min(maxRate, initialByteRate<<p.slowStart.doublings)))
		p.requestLimiter.SetLimit(rate.Limit(int64(initialRequestCostRate) << p.slowStart.doublings))
	}
}
