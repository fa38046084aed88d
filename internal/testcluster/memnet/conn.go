package memnet

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"
	"time"
)

const (
	// backlog is the accept queue length. Further connections are refused.
	backlog = 64
	// sourcePort is the source port of every outgoing connection.
	sourcePort = 40000
)

// ListenTCP returns a listener for simulated TCP connections at addr (IP:port).
func (n *Network) ListenTCP(addr string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, fmt.Errorf("memnet: %w", err)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.listen(at)
}

// listen registers a listener at the given address. The caller must hold n.mu.
func (n *Network) listen(at netip.AddrPort) (*listener, error) {
	if _, taken := n.listeners[at]; taken {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Addr: net.TCPAddrFromAddrPort(at), Err: syscall.EADDRINUSE}
	}
	l := &listener{network: n, addr: at, queue: make(chan net.Conn, backlog), done: make(chan struct{})}
	n.listeners[at] = l
	return l, nil
}

// DialTCP opens a connection to addr. from is the IP address of the dialing host. If traffic is
// blocked in either direction, DialTCP waits until the link is restored or ctx is done.
func (n *Network) DialTCP(ctx context.Context, from, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: err}
	}
	c, err := n.dial(ctx, newLink(from, to.Addr().String()), to)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: "tcp", Addr: net.TCPAddrFromAddrPort(to), Err: err}
	}
	return c, nil
}

func (n *Network) dial(ctx context.Context, out link, to netip.AddrPort) (*conn, error) {
	for _, way := range []link{out, out.reverse()} {
		if err := n.waitForLink(way, ctx.Done()); err != nil {
			return nil, err
		}
		if err := sleep(n.latency(way), ctx.Done()); err != nil {
			return nil, err
		}
	}
	outbound, inbound := newStream(n, out), newStream(n, out.reverse())
	near := &conn{
		network: n, link: out, local: netip.AddrPortFrom(out.from, sourcePort), remote: to, in: inbound, out: outbound,
	}
	far := &conn{network: n, link: out.reverse(), local: near.remote, remote: near.local, in: outbound, out: inbound}
	if n.opts.Intercept != nil {
		near.filter, far.filter = n.opts.Intercept(out.from.String(), to.String())
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if l := n.listeners[to]; l != nil {
		select {
		case l.queue <- far:
			n.conns[near], n.conns[far] = struct{}{}, struct{}{}
			return near, nil
		default:
		}
	}
	return nil, syscall.ECONNREFUSED
}

// listener implements net.Listener for one address of a Network.
type listener struct {
	network *Network
	addr    netip.AddrPort
	queue   chan net.Conn
	once    sync.Once
	done    chan struct{}
}

func (l *listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *listener) Close() error {
	l.once.Do(func() {
		close(l.done)
		l.network.mu.Lock()
		if l.network.listeners[l.addr] == l {
			delete(l.network.listeners, l.addr)
		}
		l.network.mu.Unlock()
		for {
			select {
			case c := <-l.queue:
				_ = c.Close()
			default:
				return
			}
		}
	})
	return nil
}

func (l *listener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.addr) }

// conn is one end of a connection.
type conn struct {
	network       *Network
	link          link // network path from this end to the remote end
	local, remote netip.AddrPort
	in, out       *stream
	filter        Filter // intercepts writes; may be nil
	once          sync.Once
}

func (c *conn) Read(b []byte) (int, error) { return c.in.read(b) }

func (c *conn) Write(b []byte) (int, error) {
	if c.filter != nil {
		replacement, keepOpen := c.filter(b)
		if !keepOpen {
			c.reset()
		}
		b = replacement
	}
	c.network.bytesSent.Add(uint64(len(b)))
	return c.out.write(b)
}

// Close closes the connection. Data that was already written is still delivered to the peer.
func (c *conn) Close() error {
	c.once.Do(func() {
		c.unregister()
		c.out.closeWrite(io.EOF)
		c.in.closeRead()
	})
	return nil
}

// reset aborts the connection in both directions and discards in-flight data.
func (c *conn) reset() {
	c.unregister()
	c.out.fail(syscall.ECONNRESET)
	c.in.fail(syscall.ECONNRESET)
}

func (c *conn) unregister() {
	c.network.mu.Lock()
	defer c.network.mu.Unlock()
	delete(c.network.conns, c)
}

func (c *conn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *conn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

func (c *conn) SetDeadline(t time.Time) error {
	c.in.setReadDeadline(t)
	c.out.setWriteDeadline(t)
	return nil
}

func (c *conn) SetReadDeadline(t time.Time) error  { c.in.setReadDeadline(t); return nil }
func (c *conn) SetWriteDeadline(t time.Time) error { c.out.setWriteDeadline(t); return nil }
