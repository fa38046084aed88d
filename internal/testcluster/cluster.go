package testcluster

import (
	"context"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.uber.org/goleak"
	"google.golang.org/grpc"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/testcluster/memdisk"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/node"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/ring"
)

// Options configures a cluster.
type Options struct {
	// Nodes is the number of nodes. The default is 5.
	Nodes int
	// Configure may change a node's configuration before its first start.
	Configure func(i int, c *config.Config)
	// RealGossip runs gossip over loopback UDP and TCP. Cluster.CutLink then does not block gossip.
	RealGossip bool
	// RealDisk stores data in a temporary directory. It is incompatible with Crash.
	RealDisk bool
	// DiskBytes holds the size of each node's simulated disk, whose free space then follows its files;
	// see Cluster.Disk. A node without an entry, or with zero, has a disk of unknown size.
	DiskBytes []int64
	// UnstartedNodes lists the nodes that New does not start.
	UnstartedNodes []int
	// SpareNodes is the number of extra nodes that a test can start later. Their indexes start at
	// Nodes. New does not start them, and they take no part in bootstrap.
	SpareNodes int
	// ManualRebalance stops nodes from joining the ring and committing rebalances automatically, so
	// that the test can drive each step. See node.Options.ManualRebalance.
	ManualRebalance bool
	// MemoryLimit is the memory limit of each node. See node.Options.MemoryLimit.
	MemoryLimit config.Bytes
	// EarlierVersions, if set, is read at each start of a node, by its index. See node.Options.EarlierVersion.
	EarlierVersions map[int]string
	// Console, if set, creates each node's web console handler. See node.Options.Console.
	Console func(node.Inside) http.Handler
	// API is passed to each node as node.Options.API. Setting it enables the HTTP API. On
	// loopback, its port changes each time the node starts.
	API func(*node.APIBackend) http.Handler
	// OpenArchive, if set, opens each node's archive. See node.Options.OpenArchive.
	OpenArchive func(address string, o store.Options) (*store.Store, error)
	// SkipWaitReady makes New return before the nodes are ready.
	SkipWaitReady bool
	// IgnoreUnrelatedGoroutines is set if goroutines unrelated to the cluster start and exit in
	// this process. The leak check then considers only goroutines started by the cluster's nodes.
	// Inside Test, it is implied.
	IgnoreUnrelatedGoroutines bool
}

// Cluster is a set of in-process nodes, indexed from 0. Methods that can fail the test must be
// called from the test's goroutine, and calls that start or stop the same node must not run
// concurrently. All other methods are safe for concurrent use.
type Cluster struct {
	t testing.TB
	*clusterState
}

// clusterState is the state shared by a Cluster and the copies that Cluster.ForSubtest returns.
type clusterState struct {
	opts       Options
	pprofLabel string // pprof label of the nodes' goroutines
	network    *memnet.Network
	sockets    sockets
	fakeTime   bool // the cluster runs in a synctest bubble
	members    []*member

	mu      sync.Mutex
	conns   map[int]*grpc.ClientConn // connections to client ports, keyed by node index
	clients []*client.Client
	rng     *mathrand.Rand // selects the unsynced data that survives a crash
}

// member holds the state of one node that persists across restarts.
type member struct {
	cfg                            config.Config
	clockOffsetNanos               atomic.Int64 // added to the real time to simulate clock skew
	log                            *logBuffer
	clientAddr, peerAddr, httpAddr string // as reserved; Options.Configure may change those in cfg

	readErrors readErrorInjector
	stalls     logStaller
	disk       *memdisk.Disk // nil unless Options.DiskBytes has a size for the node

	mu     bubbleMutex // held while the node starts or stops
	fs     *vfs.MemFS  // the simulated disk; nil if Options.RealDisk is set
	node   *node.Node  // nil while the node is down
	dialer *dialer     // opens the running node's peer connections
	id     ring.NodeID
}

// New starts a cluster and, unless SkipWaitReady is set, waits until it is ready. The cluster stops when
// the test ends. Inside Test, it runs on the in-memory network; otherwise it runs on loopback.
func New(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Nodes == 0 {
		o.Nodes = 5
	}
	seed := mathrand.Uint64()
	c := &Cluster{t: t, clusterState: &clusterState{
		opts: o, pprofLabel: fmt.Sprintf("%016x", seed), conns: map[int]*grpc.ClientConn{},
		rng:     mathrand.New(mathrand.NewPCG(seed, 1)),
		network: memnet.New(memnet.Options{MaxLatency: time.Millisecond, Rand: mathrand.New(mathrand.NewPCG(seed, 2))}),
	}}
	c.sockets = newLoopbackSockets(c.network)
	if c.fakeTime = inBubble(); c.fakeTime {
		if o.RealGossip {
			t.Fatal("RealGossip needs real time: start the cluster outside testcluster.Test")
		}
		c.sockets = memorySockets{c.network}
	}
	findLeaks := c.findLeaks
	if !c.fakeTime && !o.IgnoreUnrelatedGoroutines {
		before := goleak.IgnoreCurrent()
		findLeaks = func() error { return goleak.Find(before) }
	}
	t.Cleanup(func() {
		c.close(findLeaks)
		if t.Failed() {
			t.Logf("the cluster's random seed was %d", seed)
		}
	})
	for i := range o.Nodes + o.SpareNodes {
		if err := c.addMember(i); err != nil {
			t.Fatal(err)
		}
	}
	later := map[int]bool{}
	for _, i := range o.UnstartedNodes {
		later[i] = true
	}
	for i := range c.members {
		if !later[i] && i < o.Nodes {
			c.Start(i)
		}
	}
	if !o.SkipWaitReady {
		c.WaitReady()
	}
	return c
}

// ForSubtest returns a view of the cluster that reports failures to the subtest t.
func (c *Cluster) ForSubtest(t testing.TB) *Cluster { return &Cluster{t, c.clusterState} }

func (c *Cluster) addMember(i int) error {
	m := &member{log: &logBuffer{}, cfg: config.Default(), mu: newBubbleMutex()}
	c.members = append(c.members, m)
	for number, addr := range map[int]*string{7400: &m.clientAddr, 7401: &m.peerAddr, 7403: &m.httpAddr} {
		var err error
		if *addr, err = c.sockets.reserve(i, number); err != nil {
			return err
		}
	}
	m.cfg.ClientAddr, m.cfg.PeerAddr, m.cfg.HTTPAddr = m.clientAddr, m.peerAddr, m.httpAddr
	m.cfg.Name = c.Name(i)
	m.cfg.Cluster = "test"
	m.cfg.InsecurePrivate = true // the in-memory gossip network may have private addresses
	if i < c.opts.Nodes {
		m.cfg.BootstrapExpect = c.opts.Nodes
	}
	m.cfg.Partitions = 64
	m.cfg.CacheBytes, m.cfg.MemTableBytes, m.cfg.ItemCacheBytes = 4<<20, 4<<20, 1<<20
	m.cfg.APIShutdownDelay = 0
	m.cfg.DrainTimeout = 5 * time.Second
	m.cfg.GossipAddr = c.sockets.host(i) + ":7402"
	if c.opts.RealGossip {
		var err error
		if m.cfg.GossipAddr, err = freeGossipAddr(); err != nil {
			return err
		}
	}
	m.cfg.Join = []string{c.members[0].cfg.GossipAddr}
	if c.opts.RealDisk {
		m.cfg.Dir = c.t.TempDir()
	} else {
		m.cfg.Dir, m.fs = "/data", vfs.NewCrashableMem()
	}
	if i < len(c.opts.DiskBytes) && c.opts.DiskBytes[i] > 0 {
		if c.opts.RealDisk {
			return errors.New("DiskBytes needs simulated disks, but RealDisk is set")
		}
		m.disk = memdisk.New(c.opts.DiskBytes[i])
	}
	if c.opts.API != nil {
		m.cfg.APIAddr = anyPort
	}
	if c.opts.Configure != nil {
		c.opts.Configure(i, &m.cfg)
	}
	return nil
}

// freeGossipAddr finds a port that is free for both UDP and TCP. All nodes need the bootstrap
// node's address before it starts.
func freeGossipAddr() (string, error) {
	transport, addr, err := membership.Listen(context.Background(), "127.0.0.1:0", nil)
	if err != nil {
		return "", err
	}
	return addr, transport.Shutdown()
}

// maxProbeDuration is the maximum duration of a memberlist probe.
const maxProbeDuration = 10 * time.Second

// close stops the cluster and checks for leaked goroutines.
func (c *Cluster) close(findLeaks func() error) {
	c.Heal()
	c.mu.Lock()
	clients, conns := c.clients, c.conns
	c.clients, c.conns = nil, nil
	c.mu.Unlock()
	for _, cl := range clients {
		_ = cl.Close() // never fails
	}
	for _, conn := range conns {
		_ = conn.Close()
	}
	var stopping sync.WaitGroup
	for i := range c.members {
		stopping.Go(func() { c.shutdown(i, expiredDeadline) })
	}
	stopping.Wait()
	c.sockets.close()
	if c.t.Failed() {
		for i, m := range c.members {
			c.t.Logf("last lines of the log of %s:\n%s", c.Name(i), m.log.tail(40))
		}
	}
	// memberlist does not wait for an in-flight probe, so wait for the probe to time out.
	deadline := time.Now().Add(maxProbeDuration)
	if c.fakeTime {
		time.Sleep(maxProbeDuration)
	}
	err := findLeaks()
	for err != nil && time.Now().Before(deadline) {
		err = findLeaks()
	}
	if err != nil {
		c.t.Errorf("the cluster did not shut down completely: %v", err)
	}
}
