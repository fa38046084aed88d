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
func (s *Seams) Dial(ctx context.Context, addr string) (net.Conn, error) {
	for _, w := range []direction{{addr, true}, {addr, false}} { // a handshake needs both directions
		if err := s.waitOpen(w, ctx.Done(), nil); err != nil {
			return nil, fmt.Errorf("dial %s: %w", addr, os.ErrDeadlineExceeded)
		}
	}
	var plain net.Dialer
	inner, err := plain.DialContext(ctx, "tcp", addr)
	if err != nil {
		return nil, err
	}
	return newConn(s, inner, addr), nil
}

// waitOpen waits until traffic in direction w is unblocked, done is closed, or the deadline
// expires.
func (s *Seams) waitOpen(w direction, done <-chan struct{}, by *deadline) error {
	for {
		cut, changed := s.cut(w)
		if !cut {
			return nil
		}
		passed, moved := by.wait()
		select {
		case <-changed:
		case <-moved:
		case <-done:
			return net.ErrClosed
		case <-passed:
			return os.ErrDeadlineExceeded
		}
	}
}

// deadline is a read or write deadline of a connection. A nil deadline never expires.
type deadline struct {
	mu    sync.Mutex
	at    time.Time
	moved chan struct{} // closed and replaced by set
}

func (d *deadline) set(at time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = at
	close(d.moved)
	d.moved = make(chan struct{})
}

// wait returns channels that fire when the deadline expires and when it is changed.
func (d *deadline) wait() (passed <-chan time.Time, moved <-chan struct{}) {
	if d == nil {
		return nil, nil
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.at.IsZero() {
		passed = time.After(time.Until(d.at))
	}
	return passed, d.moved
}

// conn is the dialing side of a connection. While outbound traffic is blocked, writes wait, which
// models TCP retransmission. While inbound traffic is blocked, received data is withheld. Only one
// goroutine may read at a time, which holds for gRPC and memberlist.
type conn struct {
	net.Conn
	seams       *Seams
	addr        string
	withheld    []byte // received while inbound traffic was blocked
	withheldErr error

	readDeadline, writeDeadline *deadline
	once                        sync.Once
	done                        chan struct{}
}

func newConn(s *Seams, inner net.Conn, addr string) *conn {
	return &conn{
		Conn: inner, seams: s, addr: addr, done: make(chan struct{}),
		readDeadline: &deadline{moved: make(chan struct{})}, writeDeadline: &deadline{moved: make(chan struct{})},
	}
}

func (c *conn) Read(b []byte) (int, error) {
	from := direction{c.addr, false}
	for {
		if err := c.seams.waitOpen(from, c.done, c.readDeadline); err != nil {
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
		cut, _ := c.seams.cut(from)
		if !cut {
			return n, err
		}
		c.withheld = slices.Clone(b[:n])
		if ne, ok := err.(net.Error); !ok || !ne.Timeout() {
			c.withheldErr = err
		}
	}
}

func (c *conn) Write(b []byte) (int, error) {
	if err := c.seams.waitOpen(direction{c.addr, true}, c.done, c.writeDeadline); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *conn) SetDeadline(t time.Time) error {
	c.readDeadline.set(t)
	c.writeDeadline.set(t)
	return c.Conn.SetDeadline(t)
}

func (c *conn) SetReadDeadline(t time.Time) error {
	c.readDeadline.set(t)
	return c.Conn.SetReadDeadline(t)
}

func (c *conn) SetWriteDeadline(t time.Time) error {
	c.writeDeadline.set(t)
	return c.Conn.SetWriteDeadline(t)
}

func (c *conn) Close() error {
	c.once.Do(func() { close(c.done) })
	return c.Conn.Close()
}

// Gossip wraps a gossip transport so that it drops packets sent to blocked addresses.
func (s *Seams) Gossip(inner memberlist.Transport) memberlist.Transport { return &gossip{inner, s} }

type gossip struct {
	memberlist.Transport
	seams *Seams
}

func (g *gossip) WriteTo(b []byte, addr string) (time.Time, error) {
	if cut, _ := g.seams.cut(direction{addr, true}); cut {
		return time.Now(), nil
	}
	return g.Transport.WriteTo(b, addr)
}

func (g *gossip) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	by := &deadline{at: time.Now().Add(timeout), moved: make(chan struct{})}
	for _, w := range []direction{{addr, true}, {addr, false}} {
		if err := g.seams.waitOpen(w, nil, by); err != nil {
			return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
		}
	}
	inner, err := g.Transport.DialTimeout(addr, time.Until(by.at))
	if err != nil {
		return nil, err
	}
	return newConn(g.seams, inner, addr), nil
}
