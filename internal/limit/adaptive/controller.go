// Package adaptive implements an adaptive concurrency limit. Concurrency beyond a system's capacity
// adds latency but no throughput, and the capacity is not known in advance, so the limit is derived
// from observed latency, as in TCP congestion control.
//
// Controller is the algorithm. Limiter wraps it with locking, a wait queue and permit expiry. A
// node uses a Limiter to shed requests that it cannot serve in time. A client uses a Limiter to
// hold back requests that nodes would shed.
package adaptive

import "time"

// Options configure a Controller or Limiter.
type Options struct {
	// Min and Max bound the limit. Initial is its initial value.
	Min, Initial, Max int
	// MaxQueuedBytes limits the memory of the requests that wait in Limiter.AcquireFair.
	MaxQueuedBytes int
	// MaxWaiters limits the calls that wait in Limiter.Acquire. The default is 4,096.
	MaxWaiters int
	// IsRemote says that latency includes a network, whose delay no limit can reduce. Requests that are slow at Min,
	// although the server sheds none, then show the unloaded latency.
	IsRemote bool
}

// EnsureDefaults adjusts the fields so that 1 <= Min <= Initial <= Max.
func (o *Options) EnsureDefaults() {
	o.Max = max(o.Max, 1)
	o.Min = max(1, min(o.Min, o.Max))
	o.Initial = max(o.Min, min(o.Initial, o.Max))
}

const (
	// targetLatency is the median latency above which the limit is reduced.
	targetLatency = 100 * time.Millisecond
	// A sampling window ends once it has lasted minWindowDuration and has minWindowSamples samples,
	// or after maxWindowDuration.
	minWindowDuration = 100 * time.Millisecond
	minWindowSamples  = 10
	maxWindowDuration = time.Second
	// A request is slow if its latency exceeds both targetLatency and slowLatencyFactor times the
	// unloaded latency. The second condition allows for distant nodes, which have high latency even
	// without queuing.
	slowLatencyFactor = 3
	// A request that outlasts permitTTL may be waiting for a hung peer, which is no sign of
	// overload. Such requests lower the concurrency limit only if less than
	// 1/minFastFractionDivisor (a quarter) of all requests in the sampling window were fast.
	minFastFractionDivisor = 4
	// maxSlowThreshold is the latency above which a request always counts as slow, however high the
	// unloaded latency is. It is below permitTTL, so that a request can count as slow before its
	// permit expires.
	maxSlowThreshold = 4 * permitTTL / 5
)

// Controller computes a concurrency limit for short requests of similar cost. After each sampling
// window it raises the limit by an eighth if requests were fast, and cuts it by a quarter if more
// than half were slow. While the load stays well below the limit, the limit is cut only if the
// server is shedding, and raised only until it reaches Options.Initial.
//
// A Controller is not safe for concurrent use. All times must come from one monotonic clock.
type Controller struct {
	opts     Options
	limit    int
	inFlight int
	// numOverdue counts the requests of Limiter.AcquireFair that still run although their permits have expired.
	numOverdue int
	// baselineLatency is the unloaded latency, or 0 if unknown. It is sampled only while demand is
	// low: at most opts.Min requests are in flight, and the limit would allow more (but see Options.IsRemote).
	baselineLatency time.Duration

	// Statistics of the current sampling window. The limit is adjusted at the end of each window.
	windowStart  time.Time
	peakInFlight int  // maximum of inFlight
	hitLimit     bool // true if TryAcquire rejected a request
	numDone      int  // sampled requests, including the slow ones
	numSlow      int  // slow requests, including the shed ones
	numShed      int  // requests that the server rejected as overloaded
	numExpired   int  // requests that outlasted permitTTL; not included in numDone
	// baselineSamples and baselineLatencySum are the number and total latency of the window's
	// requests that ran under low load: at most opts.Min requests were in flight at their start and
	// at their end. Their mean estimates the unloaded latency.
	baselineSamples    int
	baselineLatencySum time.Duration
}

// NewController returns a Controller with no requests in flight.
func NewController(o Options, now time.Time) *Controller {
	o.EnsureDefaults()
	return &Controller{opts: o, limit: o.Initial, windowStart: now}
}

// Limit returns the current concurrency limit, and InFlight the number of requests in flight.
func (c *Controller) Limit() int    { return c.limit }
func (c *Controller) InFlight() int { return c.inFlight }

// Outcome describes how a request ended.
type Outcome uint8

const (
	// Done means that the request completed. Its latency is sampled.
	Done Outcome = iota
	// Failed means that the request failed. It is sampled only if it was slow, because a fast
	// rejection does not indicate the server's load.
	Failed
	// Shed means that the server was overloaded. The request counts as slow.
	Shed
	// Expired means that the request was still running after permitTTL. The cause may be a hung
	// peer rather than load, so this outcome lowers the limit only if few other requests were fast.
	Expired
	// DoneFastPath is like Done, for a kind of request that is always much faster than the rest. It
	// does not contribute to the estimate of the unloaded latency.
	DoneFastPath
)

// TryAcquire admits a request if the limit allows it. It returns the resulting in-flight count,
// which must be passed to Release, or 0 if the request is rejected.
func (c *Controller) TryAcquire(now time.Time) (inFlightAtStart int) {
	return c.tryAcquireIgnoring(now, 0)
}

// tryAcquireIgnoring is like TryAcquire, but does not count numIgnored of the requests in flight.
func (c *Controller) tryAcquireIgnoring(now time.Time, numIgnored int) (inFlightAtStart int) {
	c.maybeEndWindow(now)
	if c.inFlight-numIgnored >= c.limit {
		c.hitLimit = true
		return 0
	}
	return c.admit()
}

// admit is like TryAcquire, regardless of the limit.
func (c *Controller) admit() (inFlightAtStart int) {
	c.inFlight++
	c.peakInFlight = max(c.peakInFlight, c.inFlight)
	return c.inFlight
}

// Release records the end of a request. inFlightAtStart is the value that TryAcquire returned.
func (c *Controller) Release(now time.Time, latency time.Duration, inFlightAtStart int, outcome Outcome) {
	slow := latency > max(targetLatency, min(slowLatencyFactor*c.baselineLatency, maxSlowThreshold))
	switch {
	case outcome == Expired:
		c.numExpired++
	case outcome == Shed:
		c.numDone++
		c.numSlow++
		c.numShed++
	case outcome == Done || outcome == DoneFastPath || slow:
		c.numDone++
		if slow {
			c.numSlow++
		}
	}
	if outcome == Done && inFlightAtStart <= c.opts.Min && c.inFlight <= c.opts.Min &&
		(c.limit > c.opts.Min || c.opts.IsRemote) {
		c.baselineSamples++
		c.baselineLatencySum += latency
	}
	c.inFlight--
	c.maybeEndWindow(now)
}

// maybeEndWindow adjusts the limit and starts a new window if the current one is complete.
func (c *Controller) maybeEndWindow(now time.Time) {
	age := now.Sub(c.windowStart)
	if age < minWindowDuration || c.numDone+c.numExpired < minWindowSamples && age < maxWindowDuration {
		return
	}
	c.adjustLimit()
	c.windowStart, c.peakInFlight, c.hitLimit, c.numDone, c.numSlow, c.numShed, c.numExpired,
		c.baselineSamples, c.baselineLatencySum =
		now, c.inFlight, false, 0, 0, 0, 0, 0, 0
}

func (c *Controller) adjustLimit() {
	isAtMin := c.opts.IsRemote && c.limit == c.opts.Min
	if c.baselineSamples > 0 && (!isAtMin || c.numShed == 0) {
		// Raise the estimate of the unloaded latency slowly, so that a temporary slowdown is not
		// mistaken for normal. Lower it immediately, in case the first estimate was made during a
		// slowdown.
		if mean := c.baselineLatencySum / time.Duration(c.baselineSamples); c.baselineLatency == 0 ||
			mean < c.baselineLatency {
			c.baselineLatency = mean
		} else if isAtMin {
			c.baselineLatency += (mean - c.baselineLatency) / 4 // the limit cannot rise until this has
		} else {
			c.baselineLatency += (mean - c.baselineLatency) / 64
		}
	}
	// constrained means that the load reached the limit or used more than half of it.
	constrained := c.hitLimit || 2*c.peakInFlight > c.limit
	switch {
	case c.numDone == 0 && c.numExpired == 0: // no samples
	case 2*c.numSlow > c.numDone || minFastFractionDivisor*(c.numDone-c.numSlow) < c.numDone+c.numExpired:
		// Expiry caps peakInFlight at the arrivals during permitTTL, however long the backlog is. Costly requests
		// may thus never fill half of the limit, especially after cheap ones have raised it.
		hasBacklog := c.numOverdue > 0 && 2*(c.peakInFlight+c.numOverdue) > min(c.limit, c.opts.Initial)
		if constrained || hasBacklog || 2*c.numShed > c.numDone { // shedding signals overload even at low concurrency
			c.limit = max(c.opts.Min, min(c.limit, c.peakInFlight)*3/4)
		}
	case constrained || c.limit < c.opts.Initial:
		c.limit = min(c.opts.Max, c.limit+c.limit/8+1)
	}
}
