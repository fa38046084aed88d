// Package memcluster runs real nodes in memory inside a testing/synctest bubble, where time is
// simulated. Tests can inspect, reject, delay and drop client requests. To partition or restart
// nodes, use internal/testcluster.
package memcluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Cluster is a set of in-memory nodes.
type Cluster struct {
	Nodes            []*Node
	gossip           *memnet.Network
	clockOffsetNanos atomic.Int64 // offset of all node clocks, in nanoseconds

	mu                sync.Mutex
	listeners         map[string]memListener
	livenessOverrides map[string]pb.Liveness
}

// Start starts a cluster of n nodes and waits until all are ready. The cluster stops when the test
// ends. Outside a synctest bubble, stopping a multi-node cluster takes ten seconds.
func Start(t testing.TB, n int) *Cluster {
	t.Helper()
	return StartInZones(t, slices.Repeat([]string{"default"}, n)...)
}

// StartInZones is like Start, but starts one node for each of the given zones.
func StartInZones(t testing.TB, zones ...string) *Cluster {
	t.Helper()
	return StartWith(t, func(*config.Config) {}, zones...)
}

// StartWith is like StartInZones, but applies configure to each node's settings.
func StartWith(t testing.TB, configure func(*config.Config), zones ...string) *Cluster {
	t.Helper()
	return StartWithOptions(t, func(o *node.Options) { configure(&o.Config) }, zones...)
}

// StartWithOptions is like StartWith, but configure may also set node options such as OpenArchive.
// The cluster overrides the options for the disk, network, clock and randomness. A node that has
// certificates cannot be intercepted.
func StartWithOptions(t testing.TB, configure func(*node.Options), zones ...string) *Cluster {
	t.Helper()
	c := &Cluster{listeners: map[string]memListener{}, livenessOverrides: map[string]pb.Liveness{}}
	t.Cleanup(c.stop)
	c.gossip = memnet.New(memnet.Options{MaxLatency: time.Millisecond})
	for _, zone := range zones {
		c.StartNode(t, func(o *node.Options) {
			o.Config.Zone = zone
			o.Config.BootstrapExpect = len(zones)
			configure(o)
		})
	}
	for _, n := range c.Nodes {
		select {
		case <-n.real.Ready():
		case <-time.After(time.Minute):
			t.Fatalf("%s is not ready", n.Name)
		}
	}
	return c
}

// StartNode starts another node, which is not a member until it joins. It does not wait for the node.
func (c *Cluster) StartNode(t testing.TB, configure func(*node.Options)) {
	t.Helper()
	number := len(c.Nodes) + 1
	name := fmt.Sprintf("n%d", number)
	cfg := config.Default()
	cfg.Name, cfg.Zone, cfg.Cluster, cfg.Dir = name, "default", defaultName, "/data"
	cfg.ClientAddr, cfg.PeerAddr, cfg.HTTPAddr = name+":7400", name+":7401", name+":7403"
	cfg.GossipAddr = fmt.Sprintf("10.0.0.%d:7402", number)
	cfg.InsecurePrivate = true
	cfg.Join, cfg.Partitions = []string{"10.0.0.1:7402"}, 64
	cfg.CacheBytes, cfg.MemTableBytes, cfg.ItemCacheBytes = 1<<20, 1<<20, 1<<20
	o := node.Options{Config: cfg}
	configure(&o)
	if err := c.start(o); err != nil {
		t.Fatal(err)
	}
}

func (c *Cluster) start(o node.Options) error {
	cfg := o.Config
	transport, err := c.gossip.ListenGossip(cfg.GossipAddr)
	if err != nil {
		return err
	}
	n := &Node{Name: cfg.Name, Addr: cfg.ClientAddr, cluster: c, callsByMethod: map[string]int{}}
	seed := [32]byte{byte(len(c.Nodes))}
	if cfg.Cluster != defaultName { // clusters with different names must not share ids
		copy(seed[1:], cfg.Cluster)
	}
	o.GossipTransport, o.Dial = transport, c.Dial
	if o.FS == nil { // a node that restarts from a given disk must not repeat its random IDs
		o.FS, o.Rand = vfs.NewMem(), &seededReader{rng: rand.NewChaCha8(seed)}
	}
	o.Now = func() time.Time { return time.Now().Add(time.Duration(c.clockOffsetNanos.Load())) }
	nodeListener, proxyListener := directPrefix+n.Addr, n.Addr
	if cfg.Certs != "" { // the proxy does not speak TLS, so clients must reach the node itself
		nodeListener, proxyListener = proxyListener, nodeListener
	}
	o.Listen = func(_, addr string) (net.Listener, error) {
		switch addr {
		case cfg.ClientAddr:
			return c.listen(nodeListener, addr), nil
		case cfg.HTTPAddr, cfg.APIAddr:
			return c.listenHTTP(addr)
		}
		return c.listen(addr, addr), nil
	}
	n.options = o
	n.real, err = node.Start(context.Background(), o)
	if err != nil {
		return errors.Join(err, transport.Shutdown())
	}
	n.conn, err = grpc.NewClient("passthrough:///"+directPrefix+n.Addr, grpc.WithContextDialer(c.Dial),
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxMessageBytes)))
	if err != nil {
		panic(err) // the options are constant
	}
	n.proxy = grpc.NewServer(grpc.MaxRecvMsgSize(maxMessageBytes), grpc.UnknownServiceHandler(n.serve))
	listener := c.listen(proxyListener, n.Addr)
	n.serving.Go(func() { _ = n.proxy.Serve(listener) }) // returns when the proxy stops
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Nodes = append(c.Nodes, n)
	return nil
}

// defaultName is the name of a cluster unless the test configures another.
const defaultName = "test"

// maxMessageBytes is the proxy's message size limit in bytes.
const maxMessageBytes = 64 << 20

// seededReader is a deterministic random source. It gives a node the same ID, and thus the same
// partitions, in every run.
type seededReader struct {
	mu  sync.Mutex
	rng *rand.ChaCha8
}

func (s *seededReader) Read(b []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.rng.Read(b)
}

// maxProbeDuration is the maximum duration of a memberlist probe, which can outlive shutdown.
const maxProbeDuration = 10 * time.Second

func (c *Cluster) stop() {
	for _, n := range c.Nodes {
		n.Stop()
	}
	if len(c.Nodes) > 1 {
		time.Sleep(maxProbeDuration)
	}
}

// Addrs returns the client addresses of all nodes. It may be called while a node starts or restarts.
func (c *Cluster) Addrs() (addrs []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, n := range c.Nodes {
		addrs = append(addrs, n.Addr)
	}
	return addrs
}

// Owners returns the owners of a partition key in the default bucket, in preference list order.
func (c *Cluster) Owners(t testing.TB, partition []byte) (owners []*Node) {
	t.Helper()
	at, err := pb.NewClusterClient(c.Nodes[0].conn).Locate(t.Context(),
		&pb.LocateRequest{Bucket: "default", PartitionKey: partition})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range at.GetPreference() {
		if p.GetOwner() {
			owners = append(owners, c.Nodes[slices.IndexFunc(c.Nodes,
				func(n *Node) bool { return n.Name == p.GetName() })])
		}
	}
	return owners
}

// Intercept sets the request interceptor of all nodes. A nil f removes it.
func (c *Cluster) Intercept(f Intercept) {
	for _, n := range c.Nodes {
		n.Intercept(f)
	}
}

// InterceptReplies sets the reply interceptor of all nodes. A nil f removes it.
func (c *Cluster) InterceptReplies(f Intercept) {
	for _, n := range c.Nodes {
		n.InterceptReplies(f)
	}
}

// SetClockOffset sets the offset of all node clocks from the test's clock.
func (c *Cluster) SetClockOffset(ahead time.Duration) { c.clockOffsetNanos.Store(int64(ahead)) }

// SetLiveness overrides the liveness that all nodes report for the named node.
func (c *Cluster) SetLiveness(node string, l pb.Liveness) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.livenessOverrides[node] = l
}

// overrideLiveness applies the SetLiveness overrides to a reply.
func (c *Cluster) overrideLiveness(reply any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	set := func(node string, l *pb.Liveness) {
		if override, ok := c.livenessOverrides[node]; ok {
			*l = override
		}
	}
	switch r := reply.(type) {
	case *pb.RingResponse:
		for _, n := range r.GetNodes() {
			set(n.GetName(), &n.Liveness)
		}
	case *pb.StatusResponse:
		for _, n := range r.GetNodes() {
			set(n.GetName(), &n.Liveness)
			n.HttpAddr = "" // unreachable from outside the in-memory network
		}
	case *pb.LocateResponse:
		for _, n := range r.GetPreference() {
			set(n.GetName(), &n.Liveness)
		}
	}
}
