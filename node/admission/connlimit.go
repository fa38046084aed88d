package admission

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/security/tlsconn"
)

// minIdleBeforeEviction is how long an established connection must be idle before it can be
// evicted.
const minIdleBeforeEviction = 2 * time.Second

// LimitListener caps the connections of a port, so that they cannot exhaust the process's file
// descriptors. At the cap, a new connection evicts the least recently active one, whose client
// reconnects when needed. Connections that have sent nothing or are still in the TLS handshake are
// evicted first, regardless of age. If all connections are busy, the new one is rejected.
//
// A second cap limits the connections from each public IP address, with the same eviction rule.
// Loopback and private addresses are exempt, because behind a proxy, NAT or Docker all clients
// share one of them.
type LimitListener struct {
	net.Listener
	// maxConns caps all connections of the port. maxPerAddress caps those from one public IP
	// address, and is 0 if there is no such cap.
	maxConns, maxPerAddress int
	monotonicNow            func() time.Duration
	rejections              *RejectionCounter

	mu          sync.Mutex
	conns       map[*trackedConn]struct{}
	connsByAddr map[netip.Addr]int // number of open connections per public address
	// waits and waitsByAddr count the connections whose request waits for a change; see BeginAPIWait.
	waits       int
	waitsByAddr map[netip.Addr]int
	// overflow is nil unless NewAPIListener created the listener.
	overflow *overflowQueue
}

// NewLimitListener wraps l. elapsed is a monotonic clock, and r counts the connections that are
// closed to enforce the limits.
func NewLimitListener(
	l net.Listener, maxConns, maxPerAddress int, elapsed func() time.Duration, r *RejectionCounter,
) *LimitListener {
	return &LimitListener{
		Listener: l, maxConns: maxConns, maxPerAddress: maxPerAddress, monotonicNow: elapsed, rejections: r,
		conns: make(map[*trackedConn]struct{}), connsByAddr: make(map[netip.Addr]int),
		waitsByAddr: make(map[netip.Addr]int),
	}
}

// Accept implements net.Listener.
func (l *LimitListener) Accept() (net.Conn, error) {
	for {
		conn, err := l.Listener.Accept()
		if err != nil {
			return nil, err
		}
		c := &trackedConn{Conn: conn, listener: l, publicAddr: publicRemoteAddr(conn)}
		c.lastActive.Store(int64(l.monotonicNow()))
		victim, reason := l.admit(c)
		if victim != nil {
			l.rejections.record(reason, victim.RemoteAddr())
			if l.overflow != nil && !victim.hasRequested.Load() {
				l.overflow.add(victim)
				return c, nil
			}
			_ = victim.Conn.Close() // the connection is discarded either way
		}
		if victim != c {
			return c, nil
		}
	}
}

// publicRemoteAddr returns the remote address of c, or the zero value if it is not public. IPv6
// addresses are masked to /64, because a single customer is assigned a whole network.
func publicRemoteAddr(c net.Conn) netip.Addr {
	if !tlsconn.IsFromPublicAddr(c) {
		return netip.Addr{}
	}
	addrPort, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	ip := addrPort.Addr().Unmap().WithZone("")
	if ip.Is6() {
		const prefixBits = 64
		return netip.PrefixFrom(ip, prefixBits).Masked().Addr()
	}
	return ip
}

// admit registers c. If a limit is reached, it returns the connection that the caller must close,
// which may be c itself, and the reason.
func (l *LimitListener) admit(c *trackedConn) (victim *trackedConn, reason rejectReason) {
	l.mu.Lock()
	defer l.mu.Unlock()
	addrFull := l.maxPerAddress > 0 && c.publicAddr.IsValid() && l.connsByAddr[c.publicAddr] >= l.maxPerAddress
	if addrFull || len(l.conns) >= l.maxConns {
		if reason = rejectPortLimit; addrFull {
			reason = rejectAddressLimit
		}
		for other := range l.conns {
			if other.waitsForNode() {
				continue
			}
			if (!addrFull || other.publicAddr == c.publicAddr) && (victim == nil || other.evictsBefore(victim)) {
				victim = other
			}
		}
		if victim == nil ||
			victim.established.Load() && c.lastActive.Load()-victim.lastActive.Load() < int64(minIdleBeforeEviction) {
			return c, reason
		}
		l.removeLocked(victim)
	}
	l.conns[c] = struct{}{}
	if c.publicAddr.IsValid() {
		l.connsByAddr[c.publicAddr]++
	}
	return victim, reason
}

// removeLocked unregisters c. The caller must hold l.mu.
func (l *LimitListener) removeLocked(c *trackedConn) {
	if _, ok := l.conns[c]; !ok {
		return
	}
	delete(l.conns, c)
	if !c.publicAddr.IsValid() {
		return
	}
	if l.connsByAddr[c.publicAddr]--; l.connsByAddr[c.publicAddr] == 0 {
		delete(l.connsByAddr, c.publicAddr)
	}
}

// trackedConn is a connection of a LimitListener. It records its activity for eviction.
type trackedConn struct {
	net.Conn
	listener   *LimitListener
	publicAddr netip.Addr // the remote IP address if it is public, and zero otherwise
	// lastActive is the monotonic time of the last read or write.
	lastActive atomic.Int64
	bytesRead  atomic.Int64
	// established is set once the client has sent plaintext data or answered the server in the TLS
	// handshake. Connections that are not established are evicted first.
	established      atomic.Bool
	serverHasWritten atomic.Bool // the server has written to the connection
	// readStarted is set after the first read. Only the reading goroutine accesses it.
	readStarted bool

	// The remaining fields matter only on the API port.
	hasRequested atomic.Bool // a request has reached a handler
	serving      atomic.Bool // a handler has received its whole request, and has not returned
	writing      atomic.Bool // a write is in progress
	overLimit    atomic.Bool // the connection is in the overflowQueue
}

// updateEstablished updates c.established. It is called with the first byte of each read until that
// flag is set. A plaintext connection counts as established on its first read. A TLS connection
// counts only once the client has answered the server, so that clients that stall in the handshake
// are evicted first.
func (c *trackedConn) updateEstablished(first byte) {
	if c.serverHasWritten.Load() || !c.readStarted && first != tlsconn.HandshakeRecordType {
		c.established.Store(true)
	}
	c.readStarted = true
}

// evictsBefore reports whether c should be evicted before other.
func (c *trackedConn) evictsBefore(other *trackedConn) bool {
	if one, two := c.established.Load(), other.established.Load(); one != two {
		return two
	}
	return c.lastActive.Load() < other.lastActive.Load()
}

// Read implements net.Conn.
func (c *trackedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.bytesRead.Add(int64(n))
	if n > 0 && !c.established.Load() {
		c.updateEstablished(b[0])
	}
	c.lastActive.Store(int64(c.listener.monotonicNow()))
	return n, err
}

// Write implements net.Conn.
func (c *trackedConn) Write(b []byte) (int, error) {
	c.lastActive.Store(int64(c.listener.monotonicNow()))
	if !c.serverHasWritten.Load() {
		c.serverHasWritten.Store(true)
	}
	c.writing.Store(true)
	defer c.writing.Store(false)
	return c.Conn.Write(b)
}

// Close implements net.Conn.
func (c *trackedConn) Close() error {
	c.listener.mu.Lock()
	c.listener.removeLocked(c)
	c.listener.mu.Unlock()
	if c.overLimit.Load() {
		c.listener.overflow.remove(c)
	}
	return c.Conn.Close()
}

// connectionBytes returns a function that reports how many bytes have arrived on the connection of a
// call. It returns nil if the connection did not come from a LimitListener.
func connectionBytes(ctx context.Context) func() int64 {
	tracked := trackedConnOf(ctx)
	if tracked == nil {
		return nil
	}
	return tracked.bytesRead.Load
}

// trackedConnOf returns the connection of a call, or nil if it did not come from a LimitListener.
func trackedConnOf(ctx context.Context) *trackedConn {
	conn := tlsconn.FromContext(ctx)
	if conn == nil {
		return nil
	}
	tracked, _ := conn.Accepted.(*trackedConn)
	return tracked
}
