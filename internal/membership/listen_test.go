package membership

import (
	"context"
	"net"
	"testing"
	"time"
)

// TestListenShutdown checks that Shutdown does not block on packets and connections that were never
// consumed.
func TestListenShutdown(t *testing.T) {
	transport, addr, err := Listen(context.Background(), "127.0.0.1:0", nil)
	if err != nil {
		t.Fatal(err)
	}
	for _, network := range []string{"udp", "tcp"} {
		conn, err := net.Dial(network, addr)
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = conn.Close() }()
		if _, err := conn.Write([]byte("anything")); err != nil {
			t.Fatal(err)
		}
	}
	time.Sleep(50 * time.Millisecond) // let the listener goroutines receive the input
	closed := make(chan error, 1)
	go func() { closed <- transport.Shutdown() }()
	select {
	case err := <-closed:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(time.Minute):
		t.Fatal("the sockets do not close")
	}
}
