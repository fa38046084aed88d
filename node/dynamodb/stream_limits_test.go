package dynamodb

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
)

// fakeTimeCluster is three nodes on an in-memory network. Requests go to the first one, and the
// interceptor applies to all.
type fakeTimeCluster struct {
	apiCaller
	network *memnet.Network
	nodes   []*node.Node
}

func hostOf(i int) string { return fmt.Sprint("10.0.0.", i+1) }

func withFakeTime(t *testing.T, configure func(int, *config.Config), test func(*fakeTimeCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeTimeCluster{network: memnet.New(memnet.Options{MinLatency: time.Millisecond / 2, MaxLatency: time.Millisecond})}
		c.apiCaller = apiCaller{T: t, addr: hostOf(0) + ":7404", interceptor: new(atomic.Pointer[interceptor])}
		c.transport = &http.Transport{DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
			return c.network.DialTCP(ctx, "10.0.1.1", addr)
		}}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // gossip probes outlive their node
		for i := range 3 {
			c.startNode(i, configure)
		}
		t.Cleanup(c.transport.CloseIdleConnections)
		for _, n := range c.nodes {
			<-n.Ready()
		}
		test(c)
	})
}

func (c *fakeTimeCluster) startNode(i int, configure func(int, *config.Config)) {
	host := hostOf(i)
	cfg := config.Default()
	cfg.Name, cfg.Dir = fmt.Sprint("n", i+1), "/data"
	cfg.ClientAddr, cfg.PeerAddr, cfg.GossipAddr = host+":7400", host+":7401", host+":7402"
	cfg.HTTPAddr, cfg.APIAddr = host+":7403", host+":7404"
	cfg.Join, cfg.BootstrapExpect, cfg.Partitions = []string{hostOf(0) + ":7402"}, 3, 16
	cfg.CacheBytes, cfg.MemTableBytes, cfg.ItemCacheBytes = 4<<20, 4<<20, 4<<20
	if configure != nil {
		configure(i, &cfg)
	}
	n := must(node.Start(context.Background(), node.Options{
		Config: cfg, FS: vfs.NewMem(), GossipTransport: must(c.network.ListenGossip(cfg.GossipAddr)),
		Dial:   func(ctx context.Context, addr string) (net.Conn, error) { return c.network.DialTCP(ctx, host, addr) },
		Listen: func(_, addr string) (net.Listener, error) { return c.network.ListenTCP(addr) },
		API: func(b *node.APIBackend) http.Handler {
			b.Conn = interceptedConn{b.Conn, c.interceptor}
			handler := New(b, http.NotFoundHandler())
			if i == 0 {
				c.api = handler.(*api)
			}
			return handler
		},
	}))
	c.nodes = append(c.nodes, n)
	c.Cleanup(func() { _ = n.Close(c.Context()) }) // reports that it did not drain
}

// isolate cuts a node's links to the other nodes.
func (c *fakeTimeCluster) isolate(i int) {
	for other := range c.nodes {
		if other != i {
			c.network.CutLink(hostOf(i), hostOf(other))
			c.network.CutLink(hostOf(other), hostOf(i))
		}
	}
}

// eventually waits for a condition, for up to five minutes of fake time.
func (c *fakeTimeCluster) eventually(what string, holds func() bool) {
	c.Helper()
	for deadline := time.Now().Add(5 * time.Minute); !holds(); time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			c.Fatalf("timed out waiting until %s", what)
		}
	}
}

// awaitIterator returns the first iterator that a shard issues.
func (c *fakeTimeCluster) awaitIterator(arn string, shard int) (iterator string) {
	c.Helper()
	c.eventually("the shard issues an iterator", func() bool {
		if c.doStreams("DescribeStream", "%s", arn).status == http.StatusOK {
			iterator = c.getIterator(arn, shard, "TRIM_HORIZON", "").field("ShardIterator")
		}
		return iterator != ""
	})
	return iterator
}

// wantRecords checks the number of records that a stream has after a delay.
func (c *fakeTimeCluster) wantRecords(arn string, delay time.Duration, want int) {
	c.Helper()
	time.Sleep(delay)
	if s := c.newConsumer(arn); !s.poll(c.apiCaller) || len(s.events) != want {
		c.Errorf("the stream has %d records after %v, want %d", len(s.events), delay, want)
	}
}

func TestPublishersLeaveRoomForClients(t *testing.T) {
	withFakeTime(t, func(_ int, cfg *config.Config) { cfg.MaxInFlight = 8 }, func(c *fakeTimeCluster) {
		table, arn := c.createStreamedTable("busy", bothImages)
		const writers, writes = 2, 250
		workers.ParallelFor(writers, func(writer int) {
			for i := range writes {
				if r := c.putValue(table, fmt.Sprint(writer, "-", i), "v"); r.status != http.StatusOK {
					c.Errorf("a write failed: %s", r.body)
					return
				}
			}
		})
		c.wantRecords(arn, 2*time.Second, writers*writes)
	})
}

func TestDeletedTableIsNotPolled(t *testing.T) {
	withFakeTime(t, nil, func(c *fakeTimeCluster) {
		table, _ := c.createStreamedTable("gone", bothImages)
		c.do("DeleteTable", "%s", table).wantOK()
		time.Sleep(4 * standbyInterval)
		var calls atomic.Int64
		c.intercept(func(_ any, send func() error) error {
			calls.Add(1)
			return send()
		})
		time.Sleep(2 * closedShardInterval)
		if n := calls.Load(); n > 0 {
			c.Errorf("the closed stream caused %d calls", n)
		}
	})
}
