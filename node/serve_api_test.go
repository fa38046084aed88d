package node

import (
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/starling-db/starling/node/config"
)

func TestAPIConnectionLimit(t *testing.T) {
	t.Parallel()
	o := Options{
		FileLimit: 1 << 20, MemoryLimit: 256 << 20,
		API: func(*APIBackend) http.Handler { return http.NotFoundHandler() },
	}
	n := startSingleNode(t, o, func(c *config.Config) {
		c.APIAddr = "127.0.0.1:0"
		c.APIShutdownDelay = 0
	})
	const overflow = minAPIConns / 2 // these connections stay open to receive a status
	var conns []net.Conn
	for range minAPIConns + overflow + 1 {
		conn, err := net.Dial("tcp", n.Addrs().API)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	closed, evicted := closedWithin(conns[0], time.Minute), uint64(0)
	for _, s := range n.connRejections.api.Stats() {
		evicted += s.Connections
	}
	if !closed || evicted != overflow+1 {
		t.Errorf("oldest connection closed: %v; %d connections evicted, want %d", closed, evicted, overflow+1)
	}
}
