package testcluster

import (
	"context"
	"fmt"
	"net"
	"slices"
	"sync"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// sockets carries the TCP connections of a cluster. Hosts are identified by node index.
type sockets interface {
	// host returns the IP address under which the in-memory network knows a node. Link faults
	// and gossip use it.
	host(i int) string
	// reserve returns an address that node i keeps across restarts. The port number is a suggestion.
	reserve(i, number int) (string, error)
	// listen replaces net.Listen for node i.
	listen(i int, addr string) (net.Listener, error)
	// dial connects a host to addr, subject to the faults of the links between them.
	dial(ctx context.Context, from int, addr string) (net.Conn, error)
	// simulateCrash closes the connections to node i, and rejects new ones until it listens again.
	simulateCrash(i int)
	close()
}

// testHost is the host of the test itself. Only Cluster.Starve affects its links.
const testHost = -1

// memorySockets implements sockets on the in-memory network.
type memorySockets struct{ network *memnet.Network }

// host returns a loopback address, so that nodes treat their callers as they do on real sockets, and
// a test that bypasses Cluster.Dial cannot reach another machine.
func (memorySockets) host(i int) string { return fmt.Sprintf("127.77.0.%d", i+1) }

func (s memorySockets) reserve(i, number int) (string, error) {
	return fmt.Sprintf("%s:%d", s.host(i), number), nil
}

func (s memorySockets) listen(i int, addr string) (net.Listener, error) {
	if addr == anyPort {
		addr = s.host(i) + ":7404"
	}
	return s.network.ListenTCP(addr)
}

func (s memorySockets) dial(ctx context.Context, from int, addr string) (net.Conn, error) {
	return s.network.DialTCP(ctx, s.host(from), addr)
}

func (s memorySockets) simulateCrash(i int) { s.network.DisconnectHost(s.host(i) + ":0") }

func (memorySockets) close() {}

// anyPort is the configured address of the API port, which is not reserved.
const anyPort = "127.0.0.1:0"

// dialer opens and tracks the outgoing connections of a node or a client. A node gets a new dialer
// each time it starts.
type dialer struct {
	sockets sockets
	from    int

	mu      sync.Mutex
	crashed bool // set by a simulated crash; later dials fail
	conns   map[*dialedConn]struct{}
	blocked []string // the addresses that a firewall rejects
}

func newDialer(s sockets, from int) *dialer {
	return &dialer{sockets: s, from: from, conns: map[*dialedConn]struct{}{}}
}

func (d *dialer) dial(ctx context.Context, addr string) (net.Conn, error) {
	conn, err := d.sockets.dial(ctx, d.from, addr)
	if err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashed || slices.Contains(d.blocked, addr) {
		_ = conn.Close()
		return nil, net.ErrClosed
	}
	c := &dialedConn{Conn: conn, dialer: d, addr: addr}
	d.conns[c] = struct{}{}
	return c, nil
}

// simulateCrash simulates a crash: it closes all of the dialer's connections and makes later dials fail.
func (d *dialer) simulateCrash() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.crashed = true
	for c := range d.conns {
		_ = c.Conn.Close()
	}
}

// block closes the connections to addr, and makes later dials of it fail.
func (d *dialer) block(addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.blocked = append(d.blocked, addr)
	for c := range d.conns {
		if c.addr == addr {
			_ = c.Conn.Close()
		}
	}
}

// dialedConn is a connection that a dialer tracks.
type dialedConn struct {
	net.Conn
	dialer *dialer
	addr   string
}

func (c *dialedConn) Close() error {
	c.dialer.mu.Lock()
	delete(c.dialer.conns, c)
	c.dialer.mu.Unlock()
	return c.Conn.Close()
}
