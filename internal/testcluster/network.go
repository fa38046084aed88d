package testcluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"sync"
	"syscall"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// link is a one-way network path between two nodes, identified by their indexes.
type link struct{ from, to int }

// dialer opens and tracks the outgoing connections of a node or a client. A node gets a new dialer
// each time it starts.
type dialer struct {
	network *memnet.Network
	mu      sync.Mutex
	crashed bool // set by a simulated crash; later dials fail
	conns   map[*linkConn]struct{}
}

// waitForLink waits while traffic on link l is blocked, and then sleeps for the link's delay. Peer
// connections use real TCP, so they look up the injected faults in the in-memory gossip network.
func (d *dialer) waitForLink(l link, done <-chan struct{}) error {
	return d.network.WaitToDeliver(gossipHost(l.from), gossipHost(l.to), done)
}

// dial connects to a port of another node. It waits until traffic can pass in both directions.
func (d *dialer) dial(ctx context.Context, l link, to *port) (net.Conn, error) {
	back := link{l.to, l.from}
	for _, way := range []link{l, back} {
		if err := d.waitForLink(way, ctx.Done()); err != nil {
			return nil, fmt.Errorf("dial %s: %w", to.addr(), errors.Join(os.ErrDeadlineExceeded, ctx.Err()))
		}
	}
	if !to.serving() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: to.tcpListener.Addr(), Err: syscall.ECONNREFUSED}
	}
	var plain net.Dialer
	conn, err := plain.DialContext(ctx, "tcp", to.addr())
	if err != nil {
		return nil, err
	}
	c := &linkConn{Conn: conn, dialer: d, out: l, in: back, done: make(chan struct{})}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashed {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	d.conns[c] = struct{}{}
	return c, nil
}

// simulateCrash simulates a crash: it closes all of the dialer's connections and makes later dials fail.
func (d *dialer) simulateCrash() {
	d.mu.Lock()
	d.crashed = true
	conns := make([]*linkConn, 0, len(d.conns))
	for c := range d.conns {
		conns = append(conns, c)
	}
	d.mu.Unlock()
	for _, c := range conns {
		_ = c.Close()
	}
}

// linkConn is the dialing end of a peer connection. It applies link faults in both directions, so
// the accepting end needs no wrapper.
type linkConn struct {
	net.Conn
	dialer  *dialer
	out, in link // the network paths for writes and for reads
	once    sync.Once
	done    chan struct{} // closed by Close
}

func (c *linkConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		return n, err
	}
	return n, c.dialer.waitForLink(c.in, c.done)
}

func (c *linkConn) Write(b []byte) (int, error) {
	if err := c.dialer.waitForLink(c.out, c.done); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *linkConn) Close() error {
	c.once.Do(func() {
		close(c.done)
		c.dialer.mu.Lock()
		delete(c.dialer.conns, c)
		c.dialer.mu.Unlock()
	})
	return c.Conn.Close()
}
