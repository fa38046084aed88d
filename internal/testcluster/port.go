package testcluster

import (
	"net"
	"sync"
)

// port is a TCP port that stays bound across node restarts, so that no other process can take it.
// While the node is down, connections are accepted and closed immediately.
type port struct {
	node        int // index of the node that listens
	tcpListener net.Listener
	acceptWG    sync.WaitGroup

	mu       sync.Mutex
	listener *portListener // nil while the node is down
	conns    map[*portConn]struct{}
}

func newPort(node int) (*port, error) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	p := &port{node: node, tcpListener: l, conns: map[*portConn]struct{}{}}
	p.acceptWG.Go(p.acceptConns)
	return p, nil
}

func (p *port) addr() string { return p.tcpListener.Addr().String() }

func (p *port) acceptConns() {
	for {
		conn, err := p.tcpListener.Accept()
		if err != nil {
			return
		}
		if to, wrapped := p.register(conn); to != nil {
			select {
			case to.queue <- wrapped:
				continue
			case <-to.done:
			}
			_ = wrapped.Close()
			continue
		}
		_ = conn.Close()
	}
}

// register tracks an accepted connection. It returns the node's listener and the wrapped connection
// to pass to it, or two nils if the node is down.
func (p *port) register(conn net.Conn) (*portListener, *portConn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.listener == nil {
		return nil, nil
	}
	wrapped := &portConn{Conn: conn, port: p}
	p.conns[wrapped] = struct{}{}
	return p.listener, wrapped
}

// serving reports whether a node is listening.
func (p *port) serving() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.listener != nil
}

// listen returns a listener that receives the port's connections from now on.
func (p *port) listen() net.Listener {
	l := &portListener{port: p, queue: make(chan net.Conn), done: make(chan struct{})}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listener = l
	return l
}

// simulateCrash simulates a crash: it closes all connections and rejects new ones, without closing the
// node's listener.
func (p *port) simulateCrash() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.listener = nil
	for c := range p.conns {
		_ = c.Conn.Close() // the node notices and closes the portConn
	}
}

func (p *port) close() {
	_ = p.tcpListener.Close()
	p.acceptWG.Wait()
}

// portListener is the net.Listener through which a node accepts a port's connections. A node gets a
// new one each time it starts.
type portListener struct {
	port  *port
	queue chan net.Conn // incoming connections that wait for Accept
	once  sync.Once
	done  chan struct{}
}

func (l *portListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.queue:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *portListener) Close() error {
	l.once.Do(func() {
		close(l.done)
		l.port.mu.Lock()
		if l.port.listener == l {
			l.port.listener = nil
		}
		l.port.mu.Unlock()
	})
	return nil
}

func (l *portListener) Addr() net.Addr { return l.port.tcpListener.Addr() }

// portConn is the accepting end of a connection.
type portConn struct {
	net.Conn
	port *port
}

func (c *portConn) Close() error {
	c.port.mu.Lock()
	delete(c.port.conns, c)
	c.port.mu.Unlock()
	return c.Conn.Close()
}
