package admission

import (
	"errors"
	"io"
	"log/slog"
	"net"
	"net/netip"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/security/tlsconn"
)

// At the connection limit, a new connection evicts the longest-idle one, unless all are active.
func TestIdleConnectionEviction(t *testing.T) {
	inner, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	now := time.Second
	l := NewLimitListener(inner, 3, 0, func() time.Duration { return now }, NewRejectionCounter("test", slog.New(slog.DiscardHandler)))
	defer func() { _ = l.Close() }()
	connect := func() (client, server net.Conn) {
		t.Helper()
		client, err := net.Dial("tcp", l.Addr().String())
		if err == nil {
			server, err = l.Accept()
		}
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _, _ = client.Close(), server.Close() })
		return client, server
	}
	exchange := func(client, server net.Conn) error {
		if _, err := client.Write([]byte{1}); err != nil {
			return err
		}
		_, err := io.ReadFull(server, make([]byte, 1))
		return err
	}
	var clients, servers []net.Conn
	for range 3 {
		c, s := connect()
		clients, servers = append(clients, c), append(servers, s)
		now += time.Millisecond
	}
	now += minIdleBeforeEviction
	if err := exchange(clients[0], servers[0]); err != nil {
		t.Fatal(err)
	}
	busy, busyServer := connect()
	if err := exchange(clients[1], servers[1]); err == nil {
		t.Error("the longest-idle connection was not evicted")
	}
	for i, pair := range [][2]net.Conn{{clients[0], servers[0]}, {clients[2], servers[2]}, {busy, busyServer}} {
		if err := exchange(pair[0], pair[1]); err != nil {
			t.Errorf("connection %d was closed: %v", i, err)
		}
	}
	// All connections are now recently active.
	one, _ := net.Pipe()
	newcomer := &trackedConn{Conn: one, listener: l}
	newcomer.lastActive.Store(int64(now + minIdleBeforeEviction - time.Millisecond))
	if evicted, _ := l.admit(newcomer); evicted != newcomer {
		t.Error("an active connection was evicted")
	}
	if err := servers[0].Close(); err != nil {
		t.Fatal(err)
	}
	if evicted, _ := l.admit(newcomer); evicted != nil {
		t.Error("a connection was evicted below the limit")
	}
	next := &trackedConn{Conn: one, listener: l}
	next.lastActive.Store(newcomer.lastActive.Load())
	if evicted, why := l.admit(next); evicted != newcomer || why != rejectPortLimit {
		t.Error("a connection that never sent data was not evicted")
	}
}

// fakeAddrConn is a connection with a fake remote address.
type fakeAddrConn struct {
	net.Conn
	remoteAddr string
}

func (s fakeAddrConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(s.remoteAddr))
}

// A single public address cannot exhaust a port's connections. Private addresses are exempt,
// because all clients may share one.
func TestPerAddressConnectionLimit(t *testing.T) {
	for _, c := range []struct {
		name       string
		perAddress int
		from       [3]string
		rejected   uint64
	}{
		{"public", 2, [3]string{"203.0.113.9:1", "203.0.113.9:2", "203.0.113.9:3"}, 1},
		{"public, no limit", 0, [3]string{"203.0.113.9:1", "203.0.113.9:2", "203.0.113.9:3"}, 0},
		{"two public ones", 2, [3]string{"203.0.113.9:1", "203.0.113.9:2", "203.0.113.8:3"}, 0},
		{"one network of IPv6", 2, [3]string{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8::3]:1"}, 1},
		{"two networks of IPv6", 2, [3]string{"[2001:db8::1]:1", "[2001:db8::2]:1", "[2001:db8:0:1::3]:1"}, 0},
		{"IPv4 in IPv6", 2, [3]string{"203.0.113.9:1", "[::ffff:203.0.113.9]:2", "203.0.113.9:3"}, 1},
		{"private", 2, [3]string{"10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:3"}, 0},
		{"loopback", 2, [3]string{"127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"}, 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			incoming := make(chanListener, len(c.from)+1)
			var far []net.Conn
			for _, from := range c.from {
				near, other := net.Pipe()
				incoming <- fakeAddrConn{near, from}
				far = append(far, other)
			}
			now := time.Second
			l := NewLimitListener(incoming, 100, c.perAddress, func() time.Duration { now += time.Millisecond; return now }, NewRejectionCounter("test", slog.New(slog.DiscardHandler)))
			var open []net.Conn
			for range c.from {
				conn, err := l.Accept()
				if err != nil {
					t.Fatal(err)
				}
				open = append(open, conn)
			}
			if got := l.rejections.countByReason[rejectAddressLimit].Load(); got != c.rejected {
				t.Errorf("%d were rejected, want %d", got, c.rejected)
			}
			_ = far[0].SetReadDeadline(time.Now().Add(10 * time.Millisecond))
			if _, err := far[0].Read(make([]byte, 1)); errors.Is(err, io.EOF) != (c.rejected > 0) {
				t.Errorf("the oldest one: %v", err)
			}
			for _, conn := range open {
				_ = conn.Close()
			}
			if len(l.conns) > 0 || len(l.connsByAddr) > 0 {
				t.Errorf("connections still tracked: %v, %v", l.conns, l.connsByAddr)
			}
		})
	}
}

// chanListener is a listener that accepts the connections sent on the channel.
type chanListener chan net.Conn

func (g chanListener) Accept() (net.Conn, error) { return <-g, nil }
func (chanListener) Close() error                { return nil }
func (chanListener) Addr() net.Addr              { return nil }

// A connection with a stalled TLS handshake can be evicted immediately. One that has just finished
// its handshake cannot.
func TestHandshakingConnectionsAreEvicted(t *testing.T) {
	now := time.Second
	l := NewLimitListener(make(chanListener), 1, 0, func() time.Duration { now += time.Millisecond; return now }, NewRejectionCounter("test", slog.New(slog.DiscardHandler)))
	connect := func() (c *trackedConn, far net.Conn, admitted bool) {
		near, far := net.Pipe()
		t.Cleanup(func() { _, _ = near.Close(), far.Close() })
		c = &trackedConn{Conn: near, listener: l}
		c.lastActive.Store(int64(l.monotonicNow()))
		evicted, _ := l.admit(c)
		return c, far, evicted != c
	}
	receiveByte := func(c *trackedConn, far net.Conn, first byte) {
		go func() { _, _ = far.Write([]byte{first}) }()
		if _, err := c.Read(make([]byte, 10)); err != nil {
			t.Fatal(err)
		}
	}
	idle, far, _ := connect()
	receiveByte(idle, far, tlsconn.HandshakeRecordType)
	receiveByte(idle, far, 3)
	client, far, admitted := connect()
	if !admitted {
		t.Fatal("a stalled handshake blocked a new client")
	}
	receiveByte(client, far, tlsconn.HandshakeRecordType)
	go func() { _, _ = far.Read(make([]byte, 10)) }()
	if _, err := client.Write([]byte("the node's hello")[:10]); err != nil {
		t.Fatal(err)
	}
	receiveByte(client, far, 'x')
	if _, _, admitted := connect(); admitted {
		t.Error("a client was evicted right after its handshake")
	}
}
