package tlsconn

import (
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/security/identity"
)

// Stalled handshakes do not block other clients, even if the limiter has a single slot. They fail
// at the connection's deadline and are reported as rejected.
func TestIdleHandshakesHoldNoSlot(t *testing.T) {
	ca := newCA(t)
	name := func(n string) identity.Name { return identity.Name{Cluster: "shop", Kind: identity.Node, Name: n} }
	l := newTestLayer(t, ca, name("n2"), false)
	var rejected atomic.Int32
	l.HandshakeLimiter = NewHandshakeLimiter(1, time.Minute, func() { rejected.Add(1) })
	addr := startIdentityServer(t, l)
	for _, first := range [][]byte{nil, {HandshakeRecordType}, {HandshakeRecordType, 3, 1, 2, 0, 1}} {
		for range 5 {
			idle, err := dialTCP(t.Context(), addr)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = idle.Close() }()
			if _, err := idle.Write(first); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 3 {
		if clientName, _, err := exchangeHello(t, newTestLayer(t, ca, name("n1"), false), addr); err != nil ||
			clientName != "n1" {
			t.Fatalf("%q, %v", clientName, err)
		}
	}
	if rejected.Load() > 0 || len(l.HandshakeLimiter.sem) > 0 {
		t.Errorf("%d handshakes were rejected, %d hold a slot", rejected.Load(), len(l.HandshakeLimiter.sem))
	}

	for _, first := range [][]byte{nil, {HandshakeRecordType}} {
		near, far := net.Pipe()
		go func() { _, _ = far.Write(first) }()
		if err := near.SetDeadline(time.Now().Add(20 * time.Millisecond)); err != nil {
			t.Fatal(err)
		}
		before := rejected.Load()
		if _, err := l.Accept(near); err == nil || rejected.Load() != before+1 {
			t.Errorf("handshake stalled after %d bytes: %v, %d rejected", len(first), err, rejected.Load())
		}
		_, _ = near.Close(), far.Close()
	}
}

// A handshake waits for a free slot, up to a timeout.
func TestHandshakesWaitForSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		refused := 0
		b := NewHandshakeLimiter(1, time.Second, func() { refused++ })
		if err := b.acquire(); err != nil {
			t.Fatal(err)
		}
		go func() {
			time.Sleep(1900 * time.Millisecond)
			<-b.sem
		}()
		err := b.acquire()
		b.reportIfRejected(err)
		if !errors.Is(err, errTooManyHandshakes) || refused != 1 {
			t.Errorf("without a free slot: %v, %d rejected", err, refused)
		}
		if err := b.acquire(); err != nil {
			t.Errorf("with a free slot: %v", err)
		}
	})
}
