package transport

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"log/slog"
	"time"

	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
)

// minBackoff and maxBackoff bound the exponential backoff after a failed connection attempt.
const (
	minBackoff = 50 * time.Millisecond
	maxBackoff = 2 * time.Second
)

// link is a Pool's connection to one peer for one traffic class. It
// holds the current stream and the reconnect backoff. Pool.mu guards all fields except counters.
type link struct {
	pool  *Pool
	class trafficClass

	currentStream *stream   // nil when no stream is open or connecting
	addr          string    // address used by the last attempt
	numFailures   int       // consecutive streams that ended without receiving a reply
	retryAt       time.Time // end of the reconnect backoff
	lastErr       error

	counters linkCounters
}

// getOrStartStream returns the link's stream, starting one if necessary. During backoff it returns
// the last error, unless the peer's address has changed. The caller must hold Pool.mu.
func (l *link) getOrStartStream(peer Peer, self Identity) (*stream, error) {
	if l.currentStream != nil {
		// Keep the stream even if peer.Addr has changed, because its handshake proved that it
		// reaches the right node. Replace it only if this node's cluster identity has changed.
		if l.currentStream.self.sameCluster(self) {
			return l.currentStream, nil
		}
		l.currentStream.cancel(errIdentityChanged)
		l.currentStream = nil
	}
	if time.Now().Before(l.retryAt) && l.addr == peer.Addr {
		return nil, connectError(peer, l.lastErr)
	}
	l.addr = peer.Addr
	l.currentStream = newStream(l, peer, self)
	l.pool.wg.Go(l.currentStream.run)
	return l.currentStream, nil
}

// connectError wraps a connection failure for a call that was never sent.
func connectError(peer Peer, err error) error {
	if refused := (*HelloRefusedError)(nil); errors.As(err, &refused) {
		return refused
	}
	return &UnreachableError{Peer: peer, Err: err}
}

// onStreamEnd records and logs the end of a stream. If the stream received a reply, the link may
// reconnect immediately; otherwise it backs off exponentially.
func (l *link) onStreamEnd(s *stream, err error, gotReply bool) {
	if l.recordStreamEnd(s, err, gotReply) {
		level := slog.LevelWarn
		if status.Convert(err).Message() == stoppingMessage {
			level = slog.LevelInfo // a graceful shutdown is expected
		}
		const message = "peer connection failed"
		args := []any{"peer", s.peer, "class", l.class, "error", err}
		if gotReply {
			l.pool.opts.Logger.Log(context.Background(), level, message, args...)
		} else {
			// Every probe resets the backoff, so each of its attempts counts as the first failure.
			retrylog.Log(l.pool.opts.Logger, level, message, args...)
		}
	}
}

// recordStreamEnd updates the backoff state and reports whether to log the failure. Only the first
// of consecutive failures is logged.
func (l *link) recordStreamEnd(s *stream, err error, gotReply bool) bool {
	l.pool.mu.Lock()
	defer l.pool.mu.Unlock()
	if l.currentStream != s || l.pool.closed {
		return false // replaced or closed locally, so not a peer failure
	}
	l.currentStream = nil
	l.lastErr = err
	if gotReply {
		l.numFailures, l.retryAt = 0, time.Time{}
		return true
	}
	l.retryAt = time.Now().Add(backoffDelay(l.numFailures, l.pool.opts.Rand))
	l.numFailures++
	return l.numFailures == 1
}

// backoffDelay returns the delay after the given number of earlier failures: exponential, with up
// to 50% jitter so that the peers of a restarting node do not reconnect in lockstep.
func backoffDelay(failures int, rng io.Reader) time.Duration {
	d := backoff.Policy{Min: minBackoff, Max: maxBackoff}.Delay(failures)
	var b [8]byte
	if _, err := io.ReadFull(rng, b[:]); err != nil {
		return d
	}
	return backoff.EqualJitter(d, binary.LittleEndian.Uint64(b[:]))
}
