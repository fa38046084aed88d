package transport

import (
	"context"
	"errors"
	"sync"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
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
	id   NodeID
	bulk bool // true for the bulk connection, false for the latency-sensitive one
}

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
func (p *Pool) Call(ctx context.Context, peer Peer, req *pb.PeerRequest) (*pb.PeerReply, error) {
	reply, err := p.call(ctx, peer, req, false)
	if needsBulkRetry(err) && isReadOnly(req) {
		return p.call(ctx, peer, req, true)
	}
	return reply, err
}

// CallBulk is like Call but uses the bulk stream. It is meant for hints, repair, range streaming
// and other traffic that may be large and is not latency-sensitive.
func (p *Pool) CallBulk(ctx context.Context, peer Peer, req *pb.PeerRequest) (*pb.PeerReply, error) {
	return p.call(ctx, peer, req, true)
}

func (p *Pool) call(ctx context.Context, peer Peer, req *pb.PeerRequest, bulk bool) (*pb.PeerReply, error) {
	if err := ctx.Err(); err != nil {
		return nil, &ExpiredError{Peer: peer, Err: err}
	}
	deadline, ok := ctx.Deadline()
	if !ok {
		deadline = time.Now().Add(defaultTimeout)
	}
	done := make(chan struct{})
	c := newCall(req, deadline, func(*pb.PeerReply, error) { close(done) })
	s, err := p.submit(peer, bulk, c)
	if err != nil {
		return nil, err
	}
	select {
	case <-done:
	case <-ctx.Done():
		if sent, removed := s.abandon(c); removed {
			return nil, &ExpiredError{Peer: peer, Sent: sent, Err: ctx.Err()}
		}
		<-done
	}
	return c.reply, c.err
}

// submit queues c on the peer's stream. If it returns an error, c.done is never called.
func (p *Pool) submit(peer Peer, bulk bool, c *call) (*stream, error) {
	if c.size > maxRequestOrReplyBytes {
		return nil, &RequestTooLargeError{Size: c.size, Limit: maxRequestOrReplyBytes}
	}
	for mayRetry := true; ; mayRetry = false {
		s, err := p.getOrStartStream(peer, bulk || c.size >= bulkThresholdBytes)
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
func (p *Pool) CallAsync(deadline time.Time, peer Peer, req *pb.PeerRequest, done func(*pb.PeerReply, error)) {
	callback := done
	if isReadOnly(req) {
		callback = func(reply *pb.PeerReply, err error) {
			if needsBulkRetry(err) {
				p.callAsync(deadline, peer, req, true, done)
				return
			}
			done(reply, err)
		}
	}
	p.callAsync(deadline, peer, req, false, callback)
}

func (p *Pool) callAsync(
	deadline time.Time, peer Peer, req *pb.PeerRequest, bulk bool, done func(*pb.PeerReply, error),
) {
	if !time.Now().Before(deadline) {
		done(nil, &ExpiredError{Peer: peer, Err: context.DeadlineExceeded})
	} else if _, err := p.submit(peer, bulk, newCall(req, deadline, done)); err != nil {
		done(nil, err)
	}
}

// getOrStartStream returns the current stream to a peer, or starts one if the link's backoff allows
// it.
func (p *Pool) getOrStartStream(peer Peer, bulk bool) (*stream, error) {
	if peer.ID == (NodeID{}) || peer.Addr == "" {
		return nil, &UnreachableError{Peer: peer, Err: errors.New("a peer must have a node id and an address")}
	}
	self := p.opts.Self.Identity()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return nil, &UnreachableError{Peer: peer, Err: ErrClosed}
	}
	key := linkKey{id: peer.ID, bulk: bulk}
	l := p.links[key]
	if l == nil {
		l = &link{pool: p, bulk: bulk}
		p.links[key] = l
	}
	return l.getOrStartStream(peer, self)
}

// ResetBackoff lets the next call to a peer connect immediately. It is used when gossip reports
// that the peer is back.
func (p *Pool) ResetBackoff(id NodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, bulk := range []bool{false, true} {
		if l := p.links[linkKey{id, bulk}]; l != nil {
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
