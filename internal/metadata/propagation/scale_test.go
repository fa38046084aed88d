package propagation_test

import (
	"bytes"
	"context"
	"encoding/hex"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/metadata/propagation"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/test/fake/metadatatest"
)

var (
	nodesFlag      = flag.Int("nodes", 60, "how many nodes TestAgreement gossips among")
	partitionsFlag = flag.Int("partitions", 1024, "how many partitions their ring has")
)

const (
	clusterName = "scale"
	// convergenceTimeout is how long all nodes may take to learn of a new layout.
	convergenceTimeout = time.Minute
	// discoveryTime is how long the nodes get to discover each other first. idleTime is the period
	// over which idle gossip cost is measured.
	discoveryTime, idleTime = 2 * time.Minute, time.Minute
)

// memStore is an in-memory metadata store for a node that never restarts.
type memStore struct {
	mu   sync.Mutex
	meta map[string][]byte
}

func (m *memStore) SetMeta(name string, value []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.meta[name] = bytes.Clone(value)
	return nil
}

func (m *memStore) Meta(name string) ([]byte, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.meta[name], nil
}

func (*memStore) BindToCluster([16]byte, string) error { return nil }

// scaleCluster is a large cluster of nodes that only gossip. Membership, metadata and propagation use the
// real implementations. The network and the disks are in memory, and time is simulated.
type scaleCluster struct {
	t     *testing.T
	nodes []*simNode
	byID  map[ring.NodeID]*simNode
	rand  *rand.ChaCha8
	// fetchedBytes counts the bytes of cluster metadata fetched.
	fetchedBytes atomic.Int64
}

type simNode struct {
	id              ring.NodeID
	attrs           metadata.NodeAttributes
	manager         *metadata.Manager
	gossip          *membership.Membership
	metadataFetcher *propagation.Fetcher
	fetchesServed   atomic.Int64 // fetches served to peers
	learnedAtNanos  atomic.Int64 // when it learned the new epoch, in Unix nanoseconds
}

func scaleID(i int) ring.NodeID {
	return ring.NodeID{0: 0x60, 6: 0x40, 8: 0x80, 14: byte(i >> 8), 15: byte(i)}
}

func scaleAddr(i int) string { return fmt.Sprintf("10.%d.%d.1:7402", i>>8, i&0xff) }

// encodedMetadata returns the encoded metadata of a cluster of all nodes, with the given epochs.
func (s *scaleCluster) encodedMetadata(epochs ...*ring.Epoch) []byte {
	s.t.Helper()
	doc := &peerpb.ClusterDocument{
		Name: clusterName, ClusterId: bytes.Repeat([]byte{7}, 16), Epochs: make(map[uint64][]byte), Nodes: make(map[string]*peerpb.NodeAttributes),
	}
	for _, n := range s.nodes {
		doc.Nodes[hex.EncodeToString(n.id[:])] = n.attrs.Proto()
	}
	for _, e := range epochs {
		doc.Epochs[e.Number] = ring.AppendEpoch(nil, e)
	}
	b, err := proto.Marshal(doc)
	if err != nil {
		s.t.Fatal(err)
	}
	return b
}

func (s *scaleCluster) start(i int, doc []byte, network *memnet.Network) {
	s.t.Helper()
	n := s.nodes[i]
	var err error
	n.manager, err = metadata.New(metadata.Options{
		ID: n.id, Cluster: clusterName, Store: &memStore{meta: map[string][]byte{"cluster/document": doc}},
		Clock: metadatatest.Clock{}, Peers: metadatatest.OfflinePeers{}, Rand: s.rand,
	})
	if err != nil {
		s.t.Fatal(err)
	}
	transport, err := network.ListenGossip(scaleAddr(i))
	if err != nil {
		s.t.Fatal(err)
	}
	var join []string
	for seed := range 3 {
		if seed != i {
			join = append(join, scaleAddr(seed))
		}
	}
	n.gossip, err = membership.New(s.t.Context(), membership.Options{
		ID: n.id, Cluster: clusterName, Transport: transport, Seeds: join, Rand: rand.New(rand.NewPCG(uint64(i), 1)),
		Local: memberSource{s, n},
	})
	if err != nil {
		s.t.Fatal(err)
	}
	n.metadataFetcher = propagation.New(propagation.Options{
		Source: memberSource{s, n}, Logger: slog.New(slog.DiscardHandler), Rand: rand.New(rand.NewPCG(uint64(i), 2)),
	})
	n.manager.OnChange(func() {
		if n.manager.Snapshot().Epoch.Number > 0 {
			n.learnedAtNanos.CompareAndSwap(0, time.Now().UnixNano())
		}
		n.gossip.ScheduleMetaUpdate()
		n.metadataFetcher.Wake()
	})
	n.gossip.Subscribe(func(seen membership.Node) {
		if seen.Meta.GetDocument() != n.manager.Fingerprint() {
			n.metadataFetcher.Wake()
		}
	})
}

// memberSource lets a member fetch documents directly from the others, and counts the traffic.
type memberSource struct {
	s *scaleCluster
	n *simNode
}

func (m memberSource) Fingerprint() uint64 { return m.n.manager.Fingerprint() }

func (m memberSource) Peers() (peers []propagation.Peer) {
	for _, seen := range m.n.gossip.Nodes() {
		if seen.State == membership.Alive {
			peers = append(peers,
				propagation.Peer{ID: seen.ID, Fingerprint: seen.Meta.GetDocument(), Epoch: seen.Meta.GetEpoch()})
		}
	}
	return peers
}

func (m memberSource) Fetch(ctx context.Context, id ring.NodeID) error {
	from := m.s.byID[id]
	from.fetchesServed.Add(1)
	doc := from.manager.EncodedDocument()
	m.s.fetchedBytes.Add(int64(len(doc)))
	_, err := m.n.manager.MergeRemote(ctx, doc)
	return err
}

// layouts returns a layout of all nodes, and a successor in which the first node has twice the
// weight.
func (s *scaleCluster) layouts(partitions int) (now, next *ring.Layout) {
	s.t.Helper()
	in := ring.PlanInput{Partitions: partitions, Replicas: min(ring.MaxReplicas, len(s.nodes)), Version: 1}
	for i, n := range s.nodes {
		in.Members = append(in.Members, ring.Member{ID: n.id, Zone: fmt.Sprint("z", i%3), Weight: 1})
	}
	now, err := ring.Plan(in)
	if err != nil {
		s.t.Fatal(err)
	}
	if next, err = ring.PlanChanges(now, []ring.Change{{Kind: ring.SetWeight, Node: s.nodes[0].id, Weight: 2}}, 2); err != nil {
		s.t.Fatal(err)
	}
	return now, next
}

// TestAgreement gives a new layout to one node of a large cluster, and waits until gossip alone has
// propagated it to all nodes.
func TestAgreement(t *testing.T) {
	s := &scaleCluster{t: t, byID: make(map[ring.NodeID]*simNode), rand: rand.NewChaCha8([32]byte{1})}
	for i := range *nodesFlag {
		id := scaleID(i)
		n := &simNode{id: id, attrs: metadata.NodeAttributes{
			ID: id, Name: fmt.Sprint("n", i), Zone: fmt.Sprint("z", i%3), GossipAddr: scaleAddr(i), PeerAddr: scaleAddr(i), Generation: 1,
		}}
		s.nodes, s.byID[id] = append(s.nodes, n), n
	}
	now, next := s.layouts(*partitionsFlag)
	genesis := ring.Genesis(now)
	joint, err := genesis.Begin(next)
	if err != nil {
		t.Fatal(err)
	}
	before, after := s.encodedMetadata(genesis), s.encodedMetadata(genesis, joint)
	synctest.Test(t, func(t *testing.T) {
		s.t = t
		network := memnet.New(memnet.Options{
			Rand: rand.New(rand.NewPCG(1, 1)), LossProbability: 0.01,
			MinLatency: time.Millisecond, MaxLatency: 20 * time.Millisecond,
		})
		ctx, cancel := context.WithCancel(context.Background())
		var running sync.WaitGroup
		for i, n := range s.nodes {
			s.start(i, before, network)
			running.Go(func() { n.metadataFetcher.Run(ctx) })
		}
		defer func() {
			cancel()
			running.Wait()
			for _, n := range s.nodes {
				if err := n.gossip.Close(); err != nil {
					t.Error(err)
				}
				n.manager.Close()
			}
			time.Sleep(time.Minute) // let memberlist's remaining goroutines exit
		}()
		time.Sleep(discoveryTime)
		for _, n := range s.nodes {
			if met := len(n.gossip.Nodes()); met != len(s.nodes)-1 {
				t.Fatalf("node %v knows %d others after %v", n.id, met, discoveryTime)
			}
		}
		gossiped := network.BytesSent()
		time.Sleep(idleTime)
		atRest := network.BytesSent() - gossiped
		if s.fetchedBytes.Load() != 0 {
			t.Errorf("%d bytes of documents were fetched with nothing new", s.fetchedBytes.Load())
		}

		began := time.Now()
		if _, err := s.nodes[len(s.nodes)/2].manager.MergeRemote(ctx, after); err != nil {
			t.Fatal(err)
		}
		time.Sleep(convergenceTimeout)
		synctest.Wait()
		var took []time.Duration
		served := int64(0)
		for _, n := range s.nodes {
			served = max(served, n.fetchesServed.Load())
			if at := n.learnedAtNanos.Load(); at != 0 {
				took = append(took, time.Unix(0, at).Sub(began))
			}
		}
		if len(took) != len(s.nodes) {
			t.Fatalf("%d of %d nodes know the new layout after %v", len(took), len(s.nodes), convergenceTimeout)
		}
		slices.Sort(took)
		each := float64(len(s.nodes))
		t.Logf("%d nodes, %d partitions, a document of %d bytes: half of them knew the new layout after %v, all after %v",
			len(s.nodes), *partitionsFlag, len(after), took[len(took)/2], took[len(took)-1])
		t.Logf("documents fetched: %.2f for each node, at most %d from one",
			float64(s.fetchedBytes.Load())/float64(len(after))/each, served)
		t.Logf("gossip sent by a node in a minute: %.0f bytes at rest, %.0f in the minute of the change", float64(atRest)/each,
			float64(network.BytesSent()-gossiped-atRest)/each)
		if most := 2 * float64(len(after)) * each; float64(s.fetchedBytes.Load()) > most {
			t.Errorf("%d bytes of documents were fetched, want %.0f at most", s.fetchedBytes.Load(), most)
		}
	})
}

func (m memberSource) GossipMeta() *peerpb.GossipMeta {
	n := m.n
	snap := n.manager.Snapshot()
	return &peerpb.GossipMeta{
		Attributes: n.attrs.Proto(), ClusterId: snap.ClusterID[:], Epoch: snap.Epoch.Number,
		Document: n.manager.Fingerprint(), Ready: true,
	}
}
