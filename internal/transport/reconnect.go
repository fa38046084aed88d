package transport

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
)

// errStreamReplaced closes a stream that has been replaced by a new one.
var errStreamReplaced = errors.New("the connection was replaced by a new one")

// errUntrusted closes a stream to a peer whose CA is no longer trusted.
var errUntrusted = errors.New("the peer's certificate is no longer trusted")

// drainPollInterval is how often a replaced stream is checked for outstanding calls.
const drainPollInterval = 100 * time.Millisecond

// Reconnect re-establishes the peer connections one at a time, so that both sides present their
// current certificates. New calls switch to the new connection once it is up, and in-flight calls
// finish on the old one. If reconnecting fails, the old connection is kept as long as its
// certificate is still trusted.
func (p *Pool) Reconnect(ctx context.Context) {
	p.mu.Lock()
	links := slices.Collect(maps.Values(p.links))
	p.mu.Unlock()
	for _, l := range links {
		if ctx.Err() != nil {
			return
		}
		l.reconnect(ctx)
	}
}

func (l *link) reconnect(ctx context.Context) {
	self := l.pool.opts.Self.Identity()
	l.pool.mu.Lock()
	old := l.currentStream
	if old == nil || l.pool.closed {
		l.pool.mu.Unlock()
		return // the next call opens a new stream anyway
	}
	next := newStream(l, Peer{ID: old.peer.ID, Name: old.peer.Name, Addr: l.addr}, self)
	l.pool.wg.Go(next.run)
	l.pool.mu.Unlock()

	err := context.Canceled
	select {
	case err = <-next.handshakeResult:
	case <-next.ctx.Done():
	case <-ctx.Done():
	}
	if err != nil || !l.replace(old, next) {
		next.cancel(errStreamReplaced)
		if !l.pool.opts.TLS.StillTrusts(old.tlsConn.Load()) {
			old.cancel(errUntrusted)
			return
		}
		if err != nil && ctx.Err() == nil {
			retrylog.Warn(l.pool.opts.Logger, "failed to reconnect to a peer; keeping the existing connection",
				"peer", next.peer, "class", l.class, "error", err)
		}
	}
}

// replace makes next the link's current stream and drains old. It returns false if old is no longer
// current, next has ended or the pool is closed.
func (l *link) replace(old, next *stream) bool {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	if l.currentStream != old || next.ctx.Err() != nil || l.pool.closed {
		return false // if a stream has ended, onStreamEnd updates the link
	}
	l.currentStream = next
	l.pool.wg.Go(old.drain)
	return true
}

// drain closes a replaced stream once its outstanding calls have completed. It terminates because
// every call has a deadline or makes progress.
func (s *stream) drain() {
	for workers.Sleep(s.ctx, drainPollInterval) {
		s.mu.Lock()
		idle := len(s.queue)+len(s.inFlightCalls) == 0
		if idle {
			s.closeErr = errStreamReplaced // a racing call retries on the new stream
		}
		s.mu.Unlock()
		if idle {
			s.cancel(errStreamReplaced)
			return
		}
	}
}
