package consensus

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var (
	errCrashed = errors.New("the process has ended")
	clusterID  = bytes.Repeat([]byte{7}, 16)
)

func nodeID(i int) ring.NodeID { return ring.NodeID{0: 0x60, 15: byte(i + 1)} }

// memStore is an in-memory metadata.Store whose writes survive simulated restarts.
type memStore struct {
	mu   sync.Mutex
	meta map[string][]byte
}

func (s *memStore) SetMeta(name string, value []byte) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.meta[name] = bytes.Clone(value)
	return nil
}

func (s *memStore) Meta(name string) ([]byte, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.meta[name], nil
}

func (*memStore) BindToCluster([16]byte, string) error { return nil }

// crashingStore wraps a store and simulates a process crash at a chosen write, either before or
// after that write takes effect.
type crashingStore struct {
	metadata.Store
	mu              sync.Mutex
	metaKey         string // only writes to this metadata key are counted
	writesLeft      int    // writes left before the crash; negative for no crash
	crashAfterWrite bool
	hasCrashed      bool
}

func (p *crashingStore) SetMeta(name string, value []byte) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.hasCrashed {
		return errCrashed
	}
	if name == p.metaKey && p.writesLeft >= 0 {
		if p.writesLeft--; p.writesLeft < 0 {
			p.hasCrashed = true
			if !p.crashAfterWrite {
				return errCrashed
			}
			return errors.Join(p.Store.SetMeta(name, value), errCrashed)
		}
	}
	return p.Store.SetMeta(name, value)
}

func (p *crashingStore) isCrashed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.hasCrashed
}

type testNode struct {
	id         ring.NodeID
	store      metadata.Store
	crashStore *crashingStore
	manager    *metadata.Manager
	decider    *EpochPaxos
	abstains   bool
}

// testCluster is a set of nodes on a simulated network that drops, delays and duplicates messages.
type testCluster struct {
	t     *testing.T
	hlc   causal.HLC
	nodes []*testNode

	mu            sync.Mutex
	rng           *rand.Rand
	lossRate      float64
	duplicateRate float64
	maxLatency    time.Duration
	dead          map[ring.NodeID]bool // unreachable and reported as dead
	partitioned   map[ring.NodeID]bool // unreachable but still reported as alive
}

// newTestCluster starts the given numbers of members and non-members. All of them have the cluster
// metadata.
func newTestCluster(t *testing.T, members, nonMembers int, stores func(i int) metadata.Store) *testCluster {
	t.Helper()
	w := &testCluster{t: t, rng: rand.New(rand.NewPCG(5, uint64(members))), dead: map[ring.NodeID]bool{}, partitioned: map[ring.NodeID]bool{}}
	e := ring.Genesis(planLayout(t, nil, 0, nodeIndexes(members)...))
	doc, err := proto.Marshal(&peerpb.ClusterDocument{Name: "test", ClusterId: clusterID, Epochs: map[uint64][]byte{0: ring.AppendEpoch(nil, e)}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range members + nonMembers {
		n := &testNode{id: nodeID(i), store: &memStore{meta: map[string][]byte{}}}
		if stores != nil {
			n.store = stores(i)
		}
		if err := n.store.SetMeta("cluster/document", doc); err != nil {
			t.Fatal(err)
		}
		w.nodes = append(w.nodes, n)
		w.startNode(i)
	}
	t.Cleanup(func() {
		for _, n := range w.nodes {
			n.decider.Close()
			n.manager.Close()
		}
	})
	return w
}

// startNode starts node i, stopping its previous instance if there is one.
func (w *testCluster) startNode(i int) {
	w.t.Helper()
	n := w.nodes[i]
	if n.decider != nil {
		n.decider.Close()
		n.manager.Close()
	}
	n.crashStore = &crashingStore{Store: n.store, writesLeft: -1}
	m, err := metadata.New(metadata.Options{
		ID: n.id, Cluster: "test", Store: n.crashStore, Rand: rand.NewChaCha8([32]byte{byte(i)}),
		Clock: w, Peers: metadataPeers{w: w, self: n.id},
	})
	if err != nil {
		w.t.Fatal(err)
	}
	link := deciderLink{w, n}
	d, err := New(Options{
		ID: n.id, Store: n.crashStore, Metadata: m, Liveness: link, Abstainer: link, Peers: link,
		Rand: rand.New(rand.NewPCG(9, uint64(i))),
	})
	if err != nil {
		w.t.Fatal(err)
	}
	w.mu.Lock()
	n.manager, n.decider = m, d
	w.mu.Unlock()
}

func (w *testCluster) NowAfter(after causal.HLC) (causal.HLC, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.hlc = max(w.hlc, after) + 1
	return w.hlc, nil
}

func (w *testCluster) isAlive(id ring.NodeID) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.dead[id]
}

// simulateRPC simulates an RPC. The request and the reply may be delayed or dropped, and the request
// may be duplicated.
func simulateRPC[Reply proto.Message](
	ctx context.Context, w *testCluster, from, to ring.NodeID, handle func(context.Context, *testNode) (Reply, error),
) (none Reply, err error) {
	hop := func() bool {
		w.mu.Lock()
		lost := w.partitioned[from] || w.partitioned[to] || w.dead[from] || w.dead[to] || w.rng.Float64() < w.lossRate
		took := time.Duration(w.rng.Int64N(int64(w.maxLatency) + 1))
		w.mu.Unlock()
		timer := time.NewTimer(took)
		defer timer.Stop()
		if lost {
			timer.Stop()
		}
		select {
		case <-timer.C:
			return true
		case <-ctx.Done():
			return false
		}
	}
	w.mu.Lock()
	var at *testNode
	for _, n := range w.nodes {
		if n.id == to {
			c := *n
			at = &c
		}
	}
	twice := w.rng.Float64() < w.duplicateRate
	w.mu.Unlock()
	if at == nil || at.crashStore.isCrashed() {
		return none, fmt.Errorf("node %s: %w", to, errCrashed)
	}
	if !hop() {
		return none, ctx.Err()
	}
	reply, err := handle(ctx, at)
	if twice {
		if _, failed := handle(ctx, at); failed != nil && err == nil && ctx.Err() == nil {
			w.t.Errorf("duplicated request: %v", failed)
		}
	}
	if at.crashStore.isCrashed() {
		return none, fmt.Errorf("node %s: %w", to, errCrashed)
	}
	if !hop() {
		return none, ctx.Err()
	}
	return reply, err
}

func nodeIndexes(n int) []int {
	out := make([]int, n)
	for i := range out {
		out[i] = i
	}
	return out
}

// planLayout plans a layout for the given nodes. Adding 100 to a node's index doubles its weight.
func planLayout(t *testing.T, previous *ring.Layout, version uint64, nodes ...int) *ring.Layout {
	t.Helper()
	in := ring.PlanInput{Partitions: 8, Replicas: min(3, len(nodes)), Version: version, Previous: previous}
	for _, i := range nodes {
		in.Members = append(in.Members, ring.Member{ID: nodeID(i % 100), Weight: 1 + uint32(i/100)})
	}
	l, err := ring.Plan(in)
	if err != nil {
		t.Fatal(err)
	}
	return l
}

// beginRebalance returns the joint epoch that starts a rebalance from e to the given nodes.
func (w *testCluster) beginRebalance(e *ring.Epoch, nodes ...int) *ring.Epoch {
	w.t.Helper()
	return must(e.Begin(planLayout(w.t, e.Base, e.Base.Version()+1, nodes...)))
}

func must(e *ring.Epoch, err error) *ring.Epoch {
	if err != nil {
		panic(err)
	}
	return e
}

func (w *testCluster) epoch(i int) *ring.Epoch { return w.nodes[i].manager.Snapshot().Epoch }

// propose proposes e on node i with a timeout.
func (w *testCluster) propose(i int, e *ring.Epoch, timeout time.Duration) (*ring.Epoch, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return w.nodes[i].decider.Propose(ctx, e)
}

func epochsEqual(a, b *ring.Epoch) bool {
	return bytes.Equal(ring.AppendEpoch(nil, a), ring.AppendEpoch(nil, b))
}

// withLock calls f with the cluster's mutex held, so that f can change the injected faults.
func (w *testCluster) withLock(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

// metadataPeers sends one node's metadata requests over the simulated network. It does not support
// bootstrap requests, because the test cluster starts out bootstrapped.
type metadataPeers struct {
	metadatatest.OfflinePeers
	w    *testCluster
	self ring.NodeID
}

func (p metadataPeers) Alive(id ring.NodeID) bool { return p.w.isAlive(id) }

func (p metadataPeers) PushState(
	ctx context.Context, to ring.NodeID, req *peerpb.PushState,
) (*peerpb.PushStateReply, error) {
	return simulateRPC(ctx, p.w, p.self, to, func(ctx context.Context, at *testNode) (*peerpb.PushStateReply, error) {
		return at.manager.HandlePushState(ctx, p.self, req)
	})
}

// deciderLink connects a node's EpochPaxos to the test cluster.
type deciderLink struct {
	w *testCluster
	n *testNode
}

func (l deciderLink) Alive(id ring.NodeID) bool { return l.w.isAlive(id) }

func (l deciderLink) ShouldAbstain() bool {
	l.w.mu.Lock()
	defer l.w.mu.Unlock()
	return l.n.abstains
}

func (l deciderLink) CallBulk(ctx context.Context, to ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	return simulateRPC(ctx, l.w, l.n.id, to, func(ctx context.Context, at *testNode) (*peerpb.PeerReply, error) {
		if m := req.GetDecide(); m != nil {
			reply, err := at.decider.HandleAcceptorRequest(ctx, l.n.id, proto.CloneOf(m))
			return &peerpb.PeerReply{Body: &peerpb.PeerReply_Decide{Decide: reply}}, err
		}
		reply, err := at.decider.HandlePropose(ctx, req.GetProposeEpoch())
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_ProposeEpoch{ProposeEpoch: reply}}, err
	})
}
