package integration

import (
	"context"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/test/memcluster"
)

// Once a request has its memory, flow control must let the client send all of it.
func TestLargeUploadTakesTwoRoundTrips(t *testing.T) {
	const roundTrip = 150 * time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		c := memcluster.StartWithOptions(t, func(o *node.Options) { o.MemoryLimit = tinyMemoryLimit }, "default")
		dial := func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := c.DialDirect(ctx, addr)
			if err != nil {
				return nil, err
			}
			return delayReads(conn, roundTrip), nil
		}
		cl, err := client.Open(t.Context(), []string{c.Nodes[0].Addr}, client.DialWith(dial))
		must(t, err)
		defer cl.Close()
		start := time.Now()
		_, err = cl.Put(t.Context(), "default", client.NewKey("k", ""), make([]byte, 15<<20), client.Timeout(time.Minute))
		must(t, err)
		if got := int(time.Since(start) / roundTrip); got > 2 {
			t.Errorf("the write took %d round trips, want 2", got)
		}
	})
}

// delayedConn is a connection whose incoming bytes arrive late.
type delayedConn struct {
	net.Conn
	chunks chan delayedChunk
	head   delayedChunk
}

type delayedChunk struct {
	data    []byte
	arrival time.Time
}

func delayReads(conn net.Conn, delay time.Duration) net.Conn {
	c := &delayedConn{Conn: conn, chunks: make(chan delayedChunk, 1000)}
	go func() {
		defer close(c.chunks)
		for {
			data := make([]byte, 4<<10)
			n, err := conn.Read(data)
			if err != nil {
				return
			}
			c.chunks <- delayedChunk{data[:n], time.Now().Add(delay)}
		}
	}()
	return c
}

func (c *delayedConn) Read(b []byte) (int, error) {
	if len(c.head.data) == 0 {
		next, open := <-c.chunks
		if !open {
			return 0, io.EOF
		}
		time.Sleep(time.Until(next.arrival))
		c.head = next
	}
	n := copy(b, c.head.data)
	c.head.data = c.head.data[n:]
	return n, nil
}
