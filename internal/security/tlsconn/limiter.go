package tlsconn

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"os"
	"time"
)

// HandshakeLimiter limits concurrent TLS handshakes, so that unauthenticated clients cannot starve
// requests of CPU time.
//
// A handshake holds a slot only while it computes, not while it waits for the peer. Otherwise, a
// few stalled handshakes would lock out all clients. The port's connection limit and deadlines
// bound stalled handshakes.
type HandshakeLimiter struct {
	sem        chan struct{}
	maxWait    time.Duration
	onRejected func()
}

// errTooManyHandshakes is returned if a handshake does not get a slot in time.
var errTooManyHandshakes = errors.New("too many concurrent TLS handshakes")

// NewHandshakeLimiter returns a limiter with maxConcurrent slots. A handshake waits up to maxWait
// to start. onRejected is called for each handshake that gets no slot or whose peer is too slow,
// and must return quickly.
func NewHandshakeLimiter(maxConcurrent int, maxWait time.Duration, onRejected func()) *HandshakeLimiter {
	return &HandshakeLimiter{sem: make(chan struct{}, maxConcurrent), maxWait: maxWait, onRejected: onRejected}
}

// serverHandshake runs a server-side TLS handshake within the concurrency limit. A nil limiter
// starts the handshake immediately.
func (b *HandshakeLimiter) serverHandshake(raw net.Conn, config *tls.Config) (*Conn, error) {
	if b == nil {
		return handshake(context.Background(), tls.Server(raw, config))
	}
	c := &handshakeConn{Conn: raw, limiter: b}
	conn, err := (*Conn)(nil), b.acquire()
	if err == nil {
		conn, err = handshake(context.Background(), tls.Server(c, config))
		c.limiter = nil
		<-b.sem
	}
	b.reportIfRejected(err)
	return conn, err
}

// acquire waits up to maxWait for a slot.
func (b *HandshakeLimiter) acquire() error {
	select {
	case b.sem <- struct{}{}:
		return nil
	default:
	}
	timer := time.NewTimer(b.maxWait)
	defer timer.Stop()
	select {
	case b.sem <- struct{}{}:
		return nil
	case <-timer.C:
		return errTooManyHandshakes
	}
}

// reportIfRejected calls onRejected if err was caused by the concurrency limit or a deadline.
func (b *HandshakeLimiter) reportIfRejected(err error) {
	if b != nil && (errors.Is(err, errTooManyHandshakes) || errors.Is(err, os.ErrDeadlineExceeded)) {
		b.onRejected()
	}
}

// handshakeConn releases its limiter slot during each read and write. Only one goroutine uses it
// until the handshake completes.
type handshakeConn struct {
	net.Conn
	limiter *HandshakeLimiter // nil after the handshake
}

// Read implements net.Conn.
func (c *handshakeConn) Read(b []byte) (int, error) {
	defer c.yieldSlot()()
	return c.Conn.Read(b)
}

// Write implements net.Conn.
func (c *handshakeConn) Write(b []byte) (int, error) {
	defer c.yieldSlot()()
	return c.Conn.Write(b)
}

func noop() {}

// yieldSlot releases the slot and returns a function that blocks to reacquire it.
func (c *handshakeConn) yieldSlot() (resume func()) {
	b := c.limiter
	if b == nil {
		return noop
	}
	<-b.sem
	return func() { b.sem <- struct{}{} }
}
