package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

// Pool sends requests to peers and manages the connections to them. It is safe for concurrent use.
type Pool struct {
	opts   Options
	ctx    context.Context // canceled by Close
	cancel context.CancelCauseFunc
	wg     sync.WaitGroup // tracks stream goroutines

	mu     sync.Mutex // also guards the state of each link
	links  map[linkKey]*link
	closed bool
}

type linkKey struct {
	id    NodeID
	class trafficClass
}

// trafficClass selects one of the connections to a peer.
type trafficClass int

const (
	requestClass    trafficClass = iota // small, latency-sensitive calls
	bulkClass                           // large calls that have a deadline
	backgroundClass                     // see Pool.CallBackground
	numClasses
)

func (c trafficClass) String() string { return [numClasses]string{"requests", "bulk", "background"}[c] }

// NewPool returns a pool without connections.
func NewPool(o Options) *Pool {
	ctx, cancel := context.WithCancelCause(context.Background())
	return &Pool{opts: o, ctx: ctx, cancel: cancel, links: make(map[linkKey]*link)}
}

// Call sends a request and blocks until the reply arrives or ctx is done. If ctx has no deadline, a
// 10 s timeout applies. The remaining time is propagated to the peer. Requests of 256 KiB or more
// use the bulk stream, a separate connection for large messages. req.Id and req.TimeoutUs are
// ignored. The caller must never modify the body of req afterwards, even after Call returns,
// because the transport may still be sending it.
//
// The body of a successful reply matches the request type. The error is an *UnreachableError,
// *ExpiredError, *OverloadError, *HelloRefusedError, *RequestTooLargeError, *ClockError or *PeerError.
func (p *Pool) Call(ctx context.Context, peer Peer, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	reply, err := p.call(ctx, peer, req, requestClass)
	if retry := bulkRetryRequest(req, err); retry != nil {
		return p.call(ctx, peer, retry, bulkClass)
	}
	return reply, err
}

// CallBulk is like Call but uses the bulk stream. It is meant for requests that may be large or have
// large replies, and that need a deadline. For bulk work, use CallBackground.
func (p *Pool) CallBulk(ctx context.Context, peer Peer, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return p.call(ctx, peer, req, bulkClass)
}

func (p *Pool) call(
	ctx context.Context, peer Peer, req *peerpb.PeerRequest, class trafficClass,
) (*peerpb.PeerReply, error) {
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(defaultTimeout)
	}
	return p.submitAndWait(ctx, peer, class, newCall(req, deadline, nil))
}

// submitAndWait sets c.done, and blocks until c has completed or ctx is done.
func (p *Pool) submitAndWait(ctx context.Context, peer Peer, class trafficClass, c *call) (*peerpb.PeerReply, error) {
	if err := ctx.Err(); err != nil {
		return nil, &ExpiredError{Peer: peer, Err: err}
	}
	done := make(chan struct{})
	c.done = func(*peerpb.PeerReply, error) { close(done) }
	s, err := p.submit(peer, class, c)
	if err != nil {
		return nil, err
	}
	select {
	case <-done:
	case <-ctx.Done():
		if expired := s.abandon(c, ctx.Err()); expired != nil {
			if class == backgroundClass {
				s.closeIfAbandoned()
			}
			return nil, expired
		}
		<-done
	}
	return c.reply, c.err
}

// submit queues c on the peer's stream. If it returns an error, c.done is never called.
func (p *Pool) submit(peer Peer, class trafficClass, c *call) (*stream, error) {
	if c.size > maxRequestOrReplyBytes {
		return nil, &RequestTooLargeError{Size: c.size, Limit: maxRequestOrReplyBytes}
	}
	if class == requestClass && c.size >= bulkThresholdBytes {
		class = bulkClass
	}
	for mayRetry := true; ; mayRetry = false {
		s, err := p.getOrStartStream(peer, class)
		if err == nil {
			err = s.submit(c)
		}
		if !mayRetry || !errors.Is(err, errStreamReplaced) {
			return s, err
		}
	}
}

// CallAsync is the asynchronous form of Call. It calls done exactly once, from any goroutine and
// possibly before returning; done must not block. The deadline is required, and its expiry is
// detected up to expiryGranularity late.
func (p *Pool) CallAsync(deadline time.Time, peer Peer, req *peerpb.PeerRequest, done func(*peerpb.PeerReply, error)) {
	callback := done
	if isReadOnly(req) {
		callback = func(reply *peerpb.PeerReply, err error) {
			if retry := bulkRetryRequest(req, err); retry != nil {
				p.callAsync(deadline, peer, retry, bulkClass, done)
				return
			}
			done(reply, err)
		}
	}
	p.callAsync(deadline, peer, req, requestClass, callback)
}

func (p *Pool) callAsync(
	deadline time.Time, peer Peer, req *peerpb.PeerRequest, class trafficClass, done func(*peerpb.PeerReply, error),
) {
	if !time.Now().Before(deadline) {
		done(nil, &ExpiredError{Peer: peer, Err: context.DeadlineExceeded})
	} else if _, err := p.submit(peer, class, newCall(req, deadline, done)); err != nil {
		done(nil, err)
	}
}

// getOrStartStream returns the current stream to a peer, or starts one if the link's backoff allows
// it.
func (p *Pool) getOrStartStream(peer Peer, class trafficClass) (*stream, error) {
	if peer.ID == (NodeID{}) || peer.Addr == "" {
		return nil, &UnreachableError{Peer: peer, Err: errors.New("a peer must have a node id and an address")}
	}
	self := p.opts.Self.Identity()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, &UnreachableError{Peer: peer, Err: ErrClosed}
	}
	key := linkKey{id: peer.ID, class: class}
	l := p.links[key]
	if l == nil {
		l = &link{pool: p, class: class}
		p.links[key] = l
	}
	return l.getOrStartStream(peer, self)
}

// ResetBackoff lets the next call to a peer connect immediately. It is used when gossip reports
// that the peer is back.
func (p *Pool) ResetBackoff(id NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for class := range numClasses {
		if l := p.links[linkKey{id, class}]; l != nil {
			l.numFailures, l.retryAt = 0, time.Time{}
		}
	}
}

// Close fails all pending calls, closes all connections and waits for their goroutines to exit.
// Later calls fail.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	p.mu.Unlock()
	p.cancel(ErrClosed)
	p.wg.Wait()
}
