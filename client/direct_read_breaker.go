package client

import (
	"sync/atomic"
	"time"
)

const (
	// After a node rejects a client-coordinated read, the Client sends it no such reads for
	// rejectionCooldown. A node rejects them if, for example, the ring has changed or the node is
	// rebuilding.
	rejectionCooldown = time.Second
	// A node is unresponsive if a response is overdue and its last reply to any client-coordinated
	// read is older than unresponsiveAfter. The Client then sends it no such reads for
	// unresponsiveCooldown. One late response alone is not enough, because that is normal under
	// load.
	unresponsiveAfter    = 100 * time.Millisecond
	unresponsiveCooldown = 250 * time.Millisecond
	// A failed client-coordinated read wastes about as much work as a successful one saves. When
	// failures outnumber successes by breakerThreshold, the Client therefore suspends these reads
	// for breakerCooldown. When the reads resume, a smaller surplus of breakerHalfOpenFailures
	// failures suspends them again.
	breakerThreshold        = 256
	breakerCooldown         = time.Second
	breakerHalfOpenFailures = 32
)

// directReadCooldown tracks whether a node is temporarily excluded from client-coordinated reads.
// It is safe for concurrent use.
type directReadCooldown struct {
	untilNanos     atomic.Int64 // end of the exclusion, in Unix nanoseconds
	lastReplyNanos atomic.Int64 // time of the last response, in Unix nanoseconds
}

func (r *directReadCooldown) start(now time.Time, d time.Duration) {
	r.untilNanos.Store(now.Add(d).UnixNano())
}

func (r *directReadCooldown) active(now time.Time) bool { return now.UnixNano() < r.untilNanos.Load() }

// startIfUnresponsive is called when a response from the node is overdue. It reports whether the
// node has sent no response for unresponsiveAfter, and if so, starts a cooldown.
func (r *directReadCooldown) startIfUnresponsive(now time.Time) (silent bool) {
	if silent = now.UnixNano()-r.lastReplyNanos.Load() > int64(unresponsiveAfter); silent {
		r.start(now, unresponsiveCooldown)
	}
	return silent
}

// directReadBreaker is a circuit breaker that suspends client-coordinated reads when they mostly
// fail.
type directReadBreaker struct {
	// failureScore increases with each failed read, and decreases with each successful read until it
	// reaches zero.
	failureScore        atomic.Int32
	suspendedUntilNanos atomic.Int64 // end of the suspension, in Unix nanoseconds
}

func (p *directReadBreaker) allow(now time.Time) bool {
	return now.UnixNano() >= p.suspendedUntilNanos.Load()
}

func (p *directReadBreaker) onSuccess() {
	if p.failureScore.Load() > 0 {
		p.failureScore.Add(-1)
	}
}

func (p *directReadBreaker) onFailure(now time.Time) {
	if p.failureScore.Add(1) >= breakerThreshold {
		p.failureScore.Store(breakerThreshold - breakerHalfOpenFailures)
		p.suspendedUntilNanos.Store(now.Add(breakerCooldown).UnixNano())
	}
}

// servesDirectReads reports whether the node can serve a client-coordinated read now. That requires
// an open KV.Session stream to the node.
func (e *endpoint) servesDirectReads(bucket string, now time.Time) bool {
	return !e.directReadCooldown.active(now) && e.mux.hasStream() && e.mux.canSend(0) &&
		!e.mux.hasLargeValues(bucket)
}

// directReadOwners returns the owners that can serve a client-coordinated read, with their endpoint
// fields set. It returns nil if the Client has not yet opened a KV.Session stream to some owner in
// the client's datacenter. The caller then falls back to a server-coordinated get, which opens a
// stream.
func (p *endpointPool) directReadOwners(
	owners []ownerCandidate, datacenter, bucket string, now time.Time,
) []ownerCandidate {
	p.mu.Lock()
	defer p.mu.Unlock()
	usable := owners[:0]
	for _, o := range owners {
		e := p.endpoints[o.addr]
		if e != nil && e.servesDirectReads(bucket, now) {
			o.endpoint, o.slow = e, e.shouldAvoid()
			usable = append(usable, o)
		} else if local := datacenter == "" || o.datacenter == datacenter; local && (e == nil ||
			!e.mux.hasStream() && e.mux.canSend(0) && !e.shouldAvoid()) {
			return nil
		}
	}
	return usable
}
