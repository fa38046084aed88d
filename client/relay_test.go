package client_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster"
)

const (
	balancerAddr = "balancer:7000"
	// A relay buffers 4 MiB in each direction of a connection, as sockets do.
	relayChunkBytes, relayChunks = 16 << 10, 256
)

// relay is the network between a client and three nodes. It includes a round-robin TCP load balancer.
type relay struct {
	*testcluster.Cluster
	// dialNode, if set, replaces connections to the nodes' own addresses.
	dialNode func(context.Context) error

	frozen          [3]atomic.Bool
	replyDelay      atomic.Int64
	bytesPerSecond  atomic.Int64 // of one link that all connections share; 0 is unlimited
	numBytes, dials atomic.Int64
	link            chan struct{}
	pumps           sync.WaitGroup
}

func newRelay(t *testing.T) *relay {
	r := &relay{Cluster: testcluster.New(t, testcluster.Options{Nodes: 3}), link: make(chan struct{}, 1)}
	t.Cleanup(r.pumps.Wait)
	return r
}

func refuse(context.Context) error { return syscall.ECONNREFUSED }

func dropPackets(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

// open returns a client whose only seed is addr.
func (r *relay) open(t *testing.T, addr string, opts ...client.Option) *client.Client {
	c, err := client.Open(t.Context(), []string{addr}, append(opts, client.DialWith(r.dial))...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}

func (r *relay) dial(ctx context.Context, addr string) (net.Conn, error) {
	node := 0
	switch {
	case addr == balancerAddr:
		node = int(r.dials.Add(1)-1) % r.Size()
	case r.dialNode != nil:
		return nil, r.dialNode(ctx)
	default:
		for r.ClientAddr(node) != addr {
			node++
		}
	}
	server, err := r.Dial(ctx, r.ClientAddr(node))
	if err != nil {
		return nil, err
	}
	near, far := net.Pipe()
	connCtx, closed := context.WithCancel(context.Background())
	r.pump(connCtx, closed, node, far, server, new(atomic.Int64))
	r.pump(connCtx, closed, node, server, far, &r.replyDelay)
	return near, nil
}

// pump copies one direction of a connection.
func (r *relay) pump(ctx context.Context, closed func(), node int, from, to net.Conn, delay *atomic.Int64) {
	type chunk struct {
		data []byte
		due  time.Time
	}
	chunks := make(chan chunk, relayChunks)
	r.pumps.Go(func() {
		defer close(chunks)
		defer closed()
		for buf := make([]byte, relayChunkBytes); ; {
			n, err := from.Read(buf)
			if err != nil {
				return
			}
			chunks <- chunk{bytes.Clone(buf[:n]), time.Now().Add(time.Duration(delay.Load()))}
		}
	})
	r.pumps.Go(func() {
		defer to.Close()
		for c := range chunks {
			time.Sleep(time.Until(c.due))
			for r.frozen[node].Load() && ctx.Err() == nil {
				time.Sleep(100 * time.Millisecond)
			}
			r.transmit(len(c.data))
			if _, err := to.Write(c.data); err != nil {
				_ = from.Close()
			}
		}
	})
}

func (r *relay) transmit(n int) {
	r.numBytes.Add(int64(n))
	if rate := r.bytesPerSecond.Load(); rate > 0 {
		r.link <- struct{}{}
		time.Sleep(time.Duration(n) * time.Second / time.Duration(rate))
		<-r.link
	}
}
