package transport

import (
	"context"
	"fmt"
	"net"
	"sync"

	"google.golang.org/grpc/test/bufconn"
)

// memNet is an in-memory network. Killing an address breaks its connections and refuses new ones.
// Freezing it simulates SIGSTOP: connections stay open, but nothing is read or written.
type memNet struct {
	mu    sync.Mutex
	hosts map[string]*memHost
	dials int
}

type memHost struct {
	net.Listener
	bufListener *bufconn.Listener
	mu          sync.Mutex
	conns       []net.Conn
	thawed      chan struct{} // closed unless the host is frozen
}

func newMemNet() *memNet { return &memNet{hosts: make(map[string]*memHost)} }

func (n *memNet) listen(addr string) net.Listener {
	h := &memHost{bufListener: bufconn.Listen(64 << 10), thawed: make(chan struct{})}
	close(h.thawed)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.hosts[addr] = h
	h.Listener = h.bufListener
	return h
}

func (n *memNet) dial(ctx context.Context, addr string) (net.Conn, error) {
	n.mu.Lock()
	h := n.hosts[addr]
	n.dials++
	n.mu.Unlock()
	if h == nil {
		return nil, fmt.Errorf("%s: connection refused", addr)
	}
	return h.bufListener.DialContext(ctx)
}

func (n *memNet) dialCount() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dials
}

func (n *memNet) host(addr string) *memHost {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.hosts[addr]
}

// kill breaks all connections to an address and refuses further ones, until listen is called again.
func (n *memNet) kill(addr string) {
	n.mu.Lock()
	h := n.hosts[addr]
	delete(n.hosts, addr)
	n.mu.Unlock()
	_ = h.bufListener.Close()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, c := range h.conns {
		_ = c.Close()
	}
}

func (h *memHost) freeze() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.thawed = make(chan struct{})
}

func (h *memHost) thaw() {
	h.mu.Lock()
	defer h.mu.Unlock()
	close(h.thawed)
}

func (h *memHost) Accept() (net.Conn, error) {
	c, err := h.Listener.Accept()
	if err != nil {
		return nil, err
	}
	g := &freezableConn{Conn: c, host: h, closed: make(chan struct{})}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.conns = append(h.conns, g)
	return g, nil
}

type freezableConn struct {
	net.Conn
	host   *memHost
	once   sync.Once
	closed chan struct{}
}

func (c *freezableConn) waitWhileFrozen() {
	c.host.mu.Lock()
	gate := c.host.thawed
	c.host.mu.Unlock()
	select {
	case <-gate:
	case <-c.closed:
	}
}

func (c *freezableConn) Read(b []byte) (int, error) {
	c.waitWhileFrozen()
	n, err := c.Conn.Read(b)
	c.waitWhileFrozen()
	return n, err
}

func (c *freezableConn) Write(b []byte) (int, error) {
	c.waitWhileFrozen()
	return c.Conn.Write(b)
}

func (c *freezableConn) Close() error {
	c.once.Do(func() { close(c.closed) })
	return c.Conn.Close()
}
