package client

import (
	"sync/atomic"
	"time"
)

const (
	// rejectionCooldown is how long client-coordinated reads skip a node that rejected one, for
	// example because the ring changed or the node is rebuilding.
	rejectionCooldown = time.Second
	// A node counts as unresponsive if a response is overdue and the node has answered no
	// client-coordinated read for silenceThreshold. Such reads then skip it for silenceCooldown.
	// One late response alone is not enough, because that is normal under load.
	silenceThreshold = 100 * time.Millisecond
	silenceCooldown  = 250 * time.Millisecond
	// When failed client-coordinated reads outnumber successful ones by breakerThreshold, the
	// Client suspends them for breakerCooldown, because a failure costs about as much as a success
	// saves. It then allows breakerTrialReads more failures before suspending them again.
	breakerThreshold  = 256
	breakerCooldown   = time.Second
	breakerTrialReads = 32
)

// directReadCooldown tracks whether a node is temporarily excluded from client-coordinated reads.
// It is safe for concurrent use.
type directReadCooldown struct {
	until     atomic.Int64 // end of the exclusion, in Unix nanoseconds
	lastReply atomic.Int64 // time of the last response, in Unix nanoseconds
}

func (r *directReadCooldown) start(now time.Time, d time.Duration) {
	r.until.Store(now.Add(d).UnixNano())
}

func (r *directReadCooldown) active(now time.Time) bool { return now.UnixNano() < r.until.Load() }

// checkSilent is called when a response from the node is overdue. It reports whether the node has
// sent no response for silenceThreshold, and if so, starts a cooldown.
func (r *directReadCooldown) checkSilent(now time.Time) (silent bool) {
	if silent = now.UnixNano()-r.lastReply.Load() > int64(silenceThreshold); silent {
		r.start(now, silenceCooldown)
	}
	return silent
}

// directReadBreaker is a circuit breaker that suspends client-coordinated reads when they mostly
// fail.
type directReadBreaker struct {
	failures atomic.Int32
	until    atomic.Int64 // end of the suspension, in Unix nanoseconds
}

func (p *directReadBreaker) allow(now time.Time) bool { return now.UnixNano() >= p.until.Load() }

func (p *directReadBreaker) onSuccess() {
	if p.failures.Load() > 0 {
		p.failures.Add(-1)
	}
}

func (p *directReadBreaker) onFailure(now time.Time) {
	if p.failures.Add(1) >= breakerThreshold {
		p.failures.Store(breakerThreshold - breakerTrialReads)
		p.until.Store(now.Add(breakerCooldown).UnixNano())
	}
}

// servesDirectReads reports whether the node can serve a client-coordinated read over a session
// that is already open.
func (e *endpoint) servesDirectReads(bucket string, now time.Time) bool {
	return !e.directCooldown.active(now) && e.session.hasStream() && e.session.accepts(0) &&
		!e.session.hasLargeValues(bucket)
}

// directReadOwners filters owners to those that can serve a client-coordinated read, and sets their
// endpoints. It returns nil if an owner in the client's datacenter has no session stream yet. The
// caller then falls back to a server-coordinated get, which opens a session.
func (p *pool) directReadOwners(owners []owner, datacenter, bucket string, now time.Time) []owner {
	p.mu.Lock()
	defer p.mu.Unlock()
	usable := owners[:0]
	for _, o := range owners {
		e := p.endpoints[o.addr]
		if e != nil && e.servesDirectReads(bucket, now) {
			o.endpoint, o.slow = e, e.avoided(now)
			usable = append(usable, o)
		} else if local := datacenter == "" || o.datacenter == datacenter; local && (e == nil ||
			!e.session.hasStream() && e.session.accepts(0) && !e.avoided(now)) {
			return nil
		}
	}
	return usable
}
