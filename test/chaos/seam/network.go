package seam

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/memberlist"
)

// Dial connects to another node's peer port. Only the dialing side of a connection is wrapped, so
// that side blocks traffic in both directions.
func (s *Injector) Dial(ctx context.Context, addr string) (net.Conn, error) {
	for _, w := range []direction{{addr, true}, {addr, false}} { // a handshake needs both directions
		if err := s.waitUnblocked(w, ctx.Done(), nil); err != nil {
			return nil, fmt.Errorf("dial %s: %w", addr, os.ErrDeadlineExceeded)
		}
	}
	var plain net.Dialer
	inner, err := plain.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return newFaultyConn(s, inner, addr), nil
}

// waitUnblocked waits until traffic in direction w is unblocked, done is closed, or the deadline
// expires.
func (s *Injector) waitUnblocked(w direction, done <-chan struct{}, dl *deadline) error {
	for {
		cut, changed := s.isBlocked(w)
		if !cut {
			return nil
		}
		expired, moved := dl.channels()
		select {
		case <-changed:
		case <-moved:
		case <-done:
			return net.ErrClosed
		case <-expired:
			return os.ErrDeadlineExceeded
		}
	}
}

// deadline is a read or write deadline of a connection. A nil deadline never expires.
type deadline struct {
	mu      sync.Mutex
	at      time.Time
	changed chan struct{} // closed and replaced by set
}

func (d *deadline) set(at time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = at
	close(d.changed)
	d.changed = make(chan struct{})
}

// channels returns channels that fire when the deadline expires and when it is changed.
func (d *deadline) channels() (expired <-chan time.Time, moved <-chan struct{}) {
	if d == nil {
		return nil, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.at.IsZero() {
		expired = time.After(time.Until(d.at))
	}
	return expired, d.changed
}

// faultyConn is the dialing side of a connection. While outbound traffic is blocked, writes wait, which
// models TCP retransmission. While inbound traffic is blocked, received data is withheld. Only one
// goroutine may read at a time, which holds for gRPC and memberlist.
type faultyConn struct {
	net.Conn
	seams       *Injector
	addr        string
	withheld    []byte // received while inbound traffic was blocked
	withheldErr error

	readDeadline, writeDeadline *deadline
	once                        sync.Once
	done                        chan struct{}
}

func newFaultyConn(s *Injector, inner net.Conn, addr string) *faultyConn {
	return &faultyConn{
		Conn: inner, seams: s, addr: addr, done: make(chan struct{}),
		readDeadline: &deadline{changed: make(chan struct{})}, writeDeadline: &deadline{changed: make(chan struct{})},
	}
}

func (c *faultyConn) Read(b []byte) (int, error) {
	from := direction{c.addr, false}
	for {
		if err := c.seams.waitUnblocked(from, c.done, c.readDeadline); err != nil {
			return 0, err
		}
		if len(c.withheld) > 0 {
			n := copy(b, c.withheld)
			c.withheld = c.withheld[n:]
			return n, nil
		}
		if c.withheldErr != nil {
			return 0, c.withheldErr
		}
		n, err := c.Conn.Read(b)
		cut, _ := c.seams.isBlocked(from)
		if !cut {
			return n, err
		}
		c.withheld = slices.Clone(b[:n])
		if ne, ok := err.(net.Error); !ok || !ne.Timeout() {
			c.withheldErr = err
		}
	}
}

func (c *faultyConn) Write(b []byte) (int, error) {
	if err := c.seams.waitUnblocked(direction{c.addr, true}, c.done, c.writeDeadline); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *faultyConn) SetDeadline(t time.Time) error {
	c.readDeadline.set(t)
	c.writeDeadline.set(t)
	return c.Conn.SetDeadline(t)
}

func (c *faultyConn) SetReadDeadline(t time.Time) error {
	c.readDeadline.set(t)
	return c.Conn.SetReadDeadline(t)
}

func (c *faultyConn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.set(t)
	return c.Conn.SetWriteDeadline(t)
}

func (c *faultyConn) Close() error {
	c.once.Do(func() { close(c.done) })
	return c.Conn.Close()
}

// WrapGossip wraps a gossip transport so that it drops packets sent to blocked addresses.
func (s *Injector) WrapGossip(inner memberlist.Transport) memberlist.Transport {
	return &faultyGossipTransport{inner, s}
}

type faultyGossipTransport struct {
	memberlist.Transport
	seams *Injector
}

func (g *faultyGossipTransport) WriteTo(b []byte, addr string) (time.Time, error) {
	if cut, _ := g.seams.isBlocked(direction{addr, true}); cut {
		return time.Now(), nil
	}
	return g.Transport.WriteTo(b, addr)
}

func (g *faultyGossipTransport) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	dl := &deadline{at: time.Now().Add(timeout), changed: make(chan struct{})}
	for _, w := range []direction{{addr, true}, {addr, false}} {
		if err := g.seams.waitUnblocked(w, nil, dl); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
	}
	inner, err := g.Transport.DialTimeout(addr, time.Until(dl.at))
	if err != nil {
		return nil, err
	}
	return newFaultyConn(g.seams, inner, addr), nil
}
