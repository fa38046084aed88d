package scenario

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/dynamodb"
	"github.com/starling-db/starling/node/transaction"
	"github.com/starling-db/starling/test/contention"
)

const numNodes = 3

// contentionCluster runs real nodes under fake time, on an in-memory network with latency.
type contentionCluster struct {
	*testing.T
	network *memnet.Network
	nodes   []*node.Node
	// endpoints[i] sends all requests to nodes[i].
	endpoints []contention.Endpoint
}

// observerFunc is a transaction.Observer.
type observerFunc func(transaction.ProtocolStep)

func (f observerFunc) AfterStep(s transaction.ProtocolStep) { f(s) }

func nodeHost(i int) string   { return fmt.Sprint("10.0.0.", i+1) }
func clientHost(i int) string { return fmt.Sprint("10.0.1.", i+1) }

// withContentionCluster runs test on a cluster that has the buckets of package contention. roundTrip is the
// least latency between any two hosts. configure may be nil.
func withContentionCluster(t *testing.T, roundTrip time.Duration, configure func(*node.Options), test func(*contentionCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &contentionCluster{T: t, network: memnet.New(memnet.Options{MinLatency: roundTrip / 2, MaxLatency: roundTrip * 11 / 20})}
		t.Cleanup(func() { time.Sleep(time.Minute) }) // gossip probes outlive their node
		for i := range numNodes {
			c.startNode(i, configure)
		}
		for i, n := range c.nodes {
			<-n.Ready()
			c.connect(i)
		}
		c.check(c.endpoints[0].CreateBuckets(t.Context()))
		c.check(c.endpoints[0].Write(t.Context(), []string{"first"}))
		time.Sleep(2 * time.Second) // all nodes learn of the buckets
		test(c)
	})
}

func (c *contentionCluster) startNode(i int, configure func(*node.Options)) {
	host := nodeHost(i)
	cfg := config.Default()
	cfg.Name, cfg.Dir = fmt.Sprint("n", i+1), "/data"
	cfg.ClientAddr, cfg.PeerAddr, cfg.GossipAddr = host+":7400", host+":7401", host+":7402"
	cfg.HTTPAddr, cfg.APIAddr = host+":7403", host+":7404"
	cfg.InsecurePrivate = true
	cfg.Join, cfg.BootstrapExpect, cfg.Partitions = []string{nodeHost(0) + ":7402"}, numNodes, 16
	cfg.CacheBytes, cfg.MemTableBytes, cfg.ItemCacheBytes = 4<<20, 4<<20, 4<<20
	o := node.Options{
		Config: cfg, FS: vfs.NewMem(), GossipTransport: must(c.network.ListenGossip(cfg.GossipAddr)),
		Dial:   c.dialFrom(host),
		Listen: func(_, addr string) (net.Listener, error) { return c.network.ListenTCP(addr) },
		API:    func(b *node.APIBackend) http.Handler { return dynamodb.New(b, http.NotFoundHandler()) },
	}
	if configure != nil {
		configure(&o)
	}
	c.nodes = append(c.nodes, must(node.Start(context.Background(), o)))
	c.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 0)
		defer cancel()
		_ = c.nodes[i].Close(ctx) // reports that it did not drain
	})
}

func (c *contentionCluster) dialFrom(host string) func(context.Context, string) (net.Conn, error) {
	return func(ctx context.Context, addr string) (net.Conn, error) { return c.network.DialTCP(ctx, host, addr) }
}

func (c *contentionCluster) connect(i int) {
	dial := c.dialFrom(clientHost(i))
	conn := must(grpc.NewClient("passthrough:///"+nodeHost(i)+":7400", grpc.WithContextDialer(dial),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	transport := &http.Transport{
		MaxIdleConnsPerHost: 16,
		DialContext:         func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, addr) },
	}
	c.Cleanup(func() {
		transport.CloseIdleConnections()
		c.check(conn.Close())
	})
	c.endpoints = append(c.endpoints,
		contention.Endpoint{Client: client.Gateway(conn), HTTP: transport, APIAddr: nodeHost(i) + ":7404"})
}

func (c *contentionCluster) check(err error) {
	c.Helper()
	if err != nil {
		c.Fatal(err)
	}
}
