package metadata

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// goldenDefaultID is BucketID("default", 1).
const goldenDefaultID = 0xbfcee13996d093b5

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	errCrashed     = errors.New("the process has ended")
	errMessageLost = errors.New("the message was lost")
)

// nodeID is the id of the test's node i.
func nodeID(i int) ring.NodeID { return ring.NodeID{0: 0x60, 6: 0x40, 8: 0x80, 15: byte(i + 1)} }

// numTestClusters counts the test clusters. It seeds their random sources, so that they generate
// different IDs.
var numTestClusters atomic.Uint32

// fakeDisk is a node's fake storage, on which every write is durable. It can simulate a process
// crash after a set number of writes.
type fakeDisk struct {
	mu               sync.Mutex
	meta             map[string][]byte
	boundClusterID   [16]byte
	writesUntilCrash int  // writes until the crash; negative disables the crash
	crashAfterWrite  bool // the write that crashes becomes durable first
	crashed          bool
	writes           int
}

func newFakeDisk() *fakeDisk { return &fakeDisk{meta: make(map[string][]byte), writesUntilCrash: -1} }

func (d *fakeDisk) write(apply func()) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.crashed {
		return errCrashed
	}
	d.writes++
	if d.writesUntilCrash == 0 {
		d.crashed = true
		if d.crashAfterWrite {
			apply()
		}
		return errCrashed
	}
	d.writesUntilCrash--
	apply()
	return nil
}

func (d *fakeDisk) SetMeta(name string, value []byte) error {
	return d.write(func() {
		if value == nil {
			delete(d.meta, name)
			return
		}
		d.meta[name] = bytes.Clone(value)
	})
}

func (d *fakeDisk) Meta(name string) ([]byte, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.meta[name], nil
}

func (d *fakeDisk) BindToCluster(id [16]byte, _ string) error {
	d.mu.Lock()
	other := d.boundClusterID != [16]byte{} && d.boundClusterID != id
	same := d.boundClusterID == id
	d.mu.Unlock()
	if other {
		return fmt.Errorf("the directory belongs to cluster %x, not %x", d.boundClusterID, id)
	}
	if same {
		return nil
	}
	return d.write(func() { d.boundClusterID = id })
}

func (d *fakeDisk) hasCrashed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.crashed
}

// cluster is a set of Managers connected by a fake network with fault injection.
type cluster struct {
	t         testing.TB
	hlc       atomic.Uint64
	rand      *rand.ChaCha8
	names     map[ring.NodeID]string
	configure func(*Options)
	// gossipsNoLevel omits the feature levels of candidates, as gossip does for nodes with long names.
	gossipsNoLevel bool

	mu    sync.Mutex
	nodes map[ring.NodeID]*Manager
	disks map[ring.NodeID]*fakeDisk
	dead  map[ring.NodeID]bool
	// messageFilter reports whether a request or reply arrives. If nil, all messages arrive.
	messageFilter func(from, to ring.NodeID) bool
}

func newCluster(t testing.TB, n int, tune func(*Options)) *cluster {
	c := &cluster{
		t: t, rand: rand.NewChaCha8([32]byte{byte(numTestClusters.Add(1))}), configure: tune,
		names: make(map[ring.NodeID]string), nodes: make(map[ring.NodeID]*Manager),
		disks: make(map[ring.NodeID]*fakeDisk), dead: make(map[ring.NodeID]bool),
	}
	c.hlc.Store(uint64(causal.NewHLC(1_000_000, 0)))
	for i := range n {
		c.add(nodeID(i), fmt.Sprintf("n%d", i))
	}
	t.Cleanup(func() {
		for _, m := range c.nodes {
			m.Close()
		}
	})
	return c
}

func (c *cluster) add(id ring.NodeID, name string) *Manager {
	c.mu.Lock()
	c.names[id], c.disks[id] = name, newFakeDisk()
	c.mu.Unlock()
	return c.start(id)
}

// start opens a Manager on the node's disk, simulating a process start or restart.
func (c *cluster) start(id ring.NodeID) *Manager {
	c.t.Helper()
	c.mu.Lock()
	d, before := c.disks[id], c.nodes[id]
	c.mu.Unlock()
	if before != nil {
		before.Close()
	}
	d.mu.Lock()
	d.crashed, d.writesUntilCrash = false, -1
	d.mu.Unlock()
	o := Options{
		ID: id, Cluster: "test", ClusterID: d.boundClusterID, Partitions: 8, Store: d, Rand: lockedRand{c},
		Clock: c, Peers: clusterPeers{c, id}, Logger: slog.New(slog.DiscardHandler),
	}
	if c.configure != nil {
		c.configure(&o)
	}
	m, err := New(o)
	if err != nil {
		c.t.Fatalf("start %s: %v", c.names[id], err)
	}
	if err := m.SetSelf(context.Background(), c.attributes(id)); err != nil {
		c.t.Fatalf("start %s: %v", c.names[id], err)
	}
	c.mu.Lock()
	c.nodes[id] = m
	c.mu.Unlock()
	return m
}

func (c *cluster) attributes(id ring.NodeID) NodeAttributes {
	name := c.names[id]
	return NodeAttributes{
		ID: id, Name: name, Zone: "z", PeerAddr: name + ":7401",
		GossipAddr: name + ":7402", FeatureLevel: CurrentFeatureLevel,
	}
}

func (c *cluster) NowAfter(after causal.HLC) (causal.HLC, error) {
	return causal.HLC(max(c.hlc.Add(1), uint64(after)+1)), nil
}

// clusterPeers is one node's connection to the other nodes of a test cluster.
type clusterPeers struct {
	c    *cluster
	self ring.NodeID
}

func (p clusterPeers) Alive(id ring.NodeID) bool { return p.c.alive(id) }
func (p clusterPeers) Candidates() []Candidate   { return p.c.candidates(p.self) }

func (p clusterPeers) PushState(
	ctx context.Context, to ring.NodeID, req *peerpb.PushState,
) (*peerpb.PushStateReply, error) {
	return simulateRPC(ctx, p.c, p.self, to, req, (*Manager).HandlePushState)
}

func (p clusterPeers) Propose(ctx context.Context, to ring.NodeID, req *peerpb.Propose) (*peerpb.ProposeReply, error) {
	return simulateRPC(ctx, p.c, p.self, to, req, (*Manager).HandleBootstrapRequest)
}

type lockedRand struct{ c *cluster }

func (r lockedRand) Read(b []byte) (int, error) {
	r.c.mu.Lock()
	defer r.c.mu.Unlock()
	return r.c.rand.Read(b)
}

func (c *cluster) alive(id ring.NodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.dead[id]
}

func (c *cluster) setDead(id ring.NodeID, dead bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.dead[id] = dead
}

// setMessageFilter replaces the message filter; nil delivers all messages. Earlier requests may
// still be in flight.
func (c *cluster) setMessageFilter(deliver func(from, to ring.NodeID) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messageFilter = deliver
}

func (c *cluster) node(i int) *Manager { return c.nodeByID(nodeID(i)) }

func (c *cluster) nodeByID(id ring.NodeID) *Manager {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[id]
}

// ids returns the sorted node IDs.
func (c *cluster) ids() []ring.NodeID {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Keys(c.nodes), ring.NodeID.Compare)
}

func (c *cluster) candidates(except ring.NodeID) []Candidate {
	var out []Candidate
	for _, id := range c.ids() {
		if m := c.nodeByID(id); id != except && c.alive(id) {
			a := m.Self()
			if c.gossipsNoLevel {
				a.FeatureLevel = 0
			}
			out = append(out, Candidate{NodeAttributes: a, Bootstrapped: m.Snapshot().Bootstrapped()})
		}
	}
	return out
}

// simulateRPC carries one request and its reply, either of which may be lost.
func simulateRPC[Req, Reply any](
	ctx context.Context, c *cluster, from, to ring.NodeID, req Req,
	handle func(*Manager, context.Context, ring.NodeID, Req) (Reply, error),
) (none Reply, err error) {
	c.mu.Lock()
	deliver, m, d := c.messageFilter, c.nodes[to], c.disks[to]
	c.mu.Unlock()
	if deliver == nil {
		deliver = func(_, _ ring.NodeID) bool { return true }
	}
	if m == nil || !c.alive(to) || d.hasCrashed() || !deliver(from, to) {
		return none, errMessageLost
	}
	reply, err := handle(m, ctx, from, req)
	if d.hasCrashed() || !deliver(to, from) {
		return none, errMessageLost
	}
	return reply, err
}

// bootstrapCluster returns a bootstrapped cluster of n nodes, with node 0 as the bootstrap node.
func bootstrapCluster(t testing.TB, n int) *cluster {
	t.Helper()
	c := newCluster(t, n, func(o *Options) {
		o.ExpectedMembers, o.IsBootstrapNode, o.BootstrapInterval = n, o.ID == nodeID(0), time.Millisecond
	})
	c.bootstrapAll(t)
	return c
}

// bootstrapAll runs Bootstrap on all nodes concurrently, and waits for them.
func (c *cluster) bootstrapAll(t testing.TB) {
	t.Helper()
	var all sync.WaitGroup
	for _, id := range c.ids() {
		all.Go(func() {
			if err := c.nodeByID(id).Bootstrap(t.Context()); err != nil {
				t.Errorf("bootstrap: %v", err)
			}
		})
	}
	all.Wait()
}

// converge syncs cluster metadata between all live nodes, so that they agree.
func (c *cluster) converge(t testing.TB) {
	t.Helper()
	for range 2 {
		for _, a := range c.ids() {
			for _, b := range c.ids() {
				if a != b && c.alive(a) && c.alive(b) {
					if _, err := c.nodeByID(a).SyncWith(t.Context(), b); err != nil && !errors.Is(err, ErrNotMember) {
						t.Fatalf("sync %s with %s: %v", c.names[a], c.names[b], err)
					}
				}
			}
		}
	}
}

func errorOf[T any](_ T, err error) error { return err }
