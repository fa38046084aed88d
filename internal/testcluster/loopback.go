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

// loopbackSockets implements sockets with real TCP. It looks up the injected faults in the
// in-memory network.
type loopbackSockets struct {
	network *memnet.Network
	ports   map[string]*port // by address; complete before the first node starts
}

func newLoopbackSockets(network *memnet.Network) loopbackSockets {
	return loopbackSockets{network: network, ports: map[string]*port{}}
}

func (loopbackSockets) host(i int) string { return fmt.Sprintf("10.0.0.%d", i+1) }

func (s loopbackSockets) reserve(i, _ int) (string, error) {
	p, err := newPort(i)
	if err != nil {
		return "", err
	}
	s.ports[p.addr()] = p
	return p.addr(), nil
}

func (s loopbackSockets) listen(_ int, addr string) (net.Listener, error) {
	if p := s.ports[addr]; p != nil {
		return p.listen(), nil
	}
	return net.Listen("tcp", addr)
}

// dial waits until traffic can pass in both directions, and then connects.
func (s loopbackSockets) dial(ctx context.Context, from int, addr string) (net.Conn, error) {
	var plain net.Dialer
	if from == testHost {
		return plain.DialContext(ctx, "tcp", addr)
	}
	to := s.ports[addr]
	if to == nil {
		return nil, fmt.Errorf("dial: %s is not a port of any node", addr)
	}
	c := &linkConn{network: s.network, near: s.host(from), far: s.host(to.node), done: make(chan struct{})}
	if s.network.WaitToDeliver(c.near, c.far, ctx.Done()) != nil || s.network.WaitToDeliver(c.far, c.near, ctx.Done()) != nil {
		return nil, fmt.Errorf("dial %s: %w", addr, errors.Join(os.ErrDeadlineExceeded, ctx.Err()))
	}
	if !to.serving() {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: to.tcpListener.Addr(), Err: syscall.ECONNREFUSED}
	}
	var err error
	if c.Conn, err = plain.DialContext(ctx, "tcp", addr); err != nil {
		return nil, err
	}
	return c, nil
}

func (s loopbackSockets) simulateCrash(i int) {
	for _, p := range s.ports {
		if p.node == i {
			p.simulateCrash()
		}
	}
}

func (s loopbackSockets) close() {
	for _, p := range s.ports {
		p.close()
	}
}

// linkConn is the dialing end of a connection. It applies link faults in both directions, so the
// accepting end needs no wrapper.
type linkConn struct {
	net.Conn
	network   *memnet.Network
	near, far string // the dialing and the accepting host
	once      sync.Once
	done      chan struct{} // closed by Close
}

func (c *linkConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		return n, err
	}
	return n, c.network.WaitToDeliver(c.far, c.near, c.done)
}

func (c *linkConn) Write(b []byte) (int, error) {
	if err := c.network.WaitToDeliver(c.near, c.far, c.done); err != nil {
		return 0, err
	}
	return c.Conn.Write(b)
}

func (c *linkConn) Close() error {
	c.once.Do(func() { close(c.done) })
	return c.Conn.Close()
}
