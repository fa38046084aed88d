package membership

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/ring"
)

// peer is one node of a test cluster on an in-memory network.
type peer struct {
	*Membership
	id        ring.NodeID
	ip, addr  string
	detector  *Detector
	clusterID atomic.Pointer[[]byte]
	ready     atomic.Bool
	dropUDP   atomic.Pointer[string] // prefix of the addresses to which packets are dropped
	stop      context.CancelFunc
}

// peerOptions overrides the defaults of startPeer.
type peerOptions struct {
	cluster     string
	clusterID   []byte
	seeds       []string
	storedAddrs []string
	hostNumber  int // host number; defaults to the node number
}

var errOtherCluster = errors.New("of another cluster")

func nodeID(i int) ring.NodeID { return ring.NodeID{0: 0xaa, 14: byte(i >> 8), 15: byte(i)} }

func hostIP(i int) string   { return fmt.Sprintf("10.0.0.%d", i) }
func hostAddr(i int) string { return hostIP(i) + ":7402" }

func startPeer(t *testing.T, n *memnet.Network, i int, o peerOptions) *peer {
	t.Helper()
	if o.cluster == "" {
		o.cluster = "test"
	}
	at := o.hostNumber
	if at == 0 {
		at = i
	}
	p := &peer{id: nodeID(i), ip: hostIP(at), addr: hostAddr(at)}
	p.clusterID.Store(&o.clusterID)
	transport, err := n.ListenGossip(p.addr)
	if err != nil {
		t.Fatal(err)
	}
	p.detector = NewDetector(DetectorOptions{Self: p.id, Rand: rand.New(rand.NewPCG(uint64(i), 1))})
	p.Membership, err = New(t.Context(), Options{
		ID:        p.id,
		Local:     p,
		Cluster:   o.cluster,
		Transport: udpFirewall{transport, &p.dropUDP},
		Seeds:     o.seeds,
		Roster:    testRoster{p, o.storedAddrs},
		Detector:  p.detector,
		Logger:    slog.New(slog.DiscardHandler),
		Rand:      rand.New(rand.NewPCG(uint64(i), 2)),
	})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() {
		defer close(done)
		p.detector.Run(ctx, func(context.Context, ring.NodeID) (Outcome, time.Duration) { return OK, time.Millisecond })
	}()
	p.stop = func() {
		cancel()
		<-done
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	}
	return p
}

func (p *peer) GossipMeta() *peerpb.GossipMeta {
	return &peerpb.GossipMeta{
		Attributes: &peerpb.NodeAttributes{Id: p.id[:], Name: "node-" + p.ip, GossipAddr: p.addr},
		ClusterId:  *p.clusterID.Load(),
		Ready:      p.ready.Load(),
	}
}

type fixedMeta struct{ meta *peerpb.GossipMeta }

func (f fixedMeta) GossipMeta() *peerpb.GossipMeta { return f.meta }

// testRoster rejects the nodes of other clusters.
type testRoster struct {
	*peer
	storedAddrs []string
}

func (r testRoster) StoredGossipAddrs() []string { return r.storedAddrs }

func (p *peer) ValidatePeer(meta *peerpb.GossipMeta) error {
	ours, theirs := *p.clusterID.Load(), meta.GetClusterId()
	if len(ours) > 0 && len(theirs) > 0 && string(ours) != string(theirs) {
		return errOtherCluster
	}
	return nil
}

func (p *peer) stateOf(o *peer) State {
	if n, ok := p.Node(o.id); ok {
		return n.State
	}
	return Dead
}

// startPeers starts nodes 1 to n, with node 1 as their only seed.
func startPeers(t *testing.T, net *memnet.Network, n int, withStoredAddrs bool) []*peer {
	t.Helper()
	var all []string
	for i := 1; i <= n; i++ {
		all = append(all, hostAddr(i))
	}
	peers := make([]*peer, n)
	for i := range peers {
		o := peerOptions{seeds: []string{hostAddr(1)}}
		if withStoredAddrs {
			o.storedAddrs = all
		}
		peers[i] = startPeer(t, net, i+1, o)
	}
	return peers
}

func stopPeers(peers []*peer) {
	for _, p := range peers {
		p.stop()
	}
	waitForProbes()
}

// waitForProbes waits for memberlist's last probes, because all goroutines must exit before a synctest
// bubble ends.
func waitForProbes() { time.Sleep(10 * time.Second) }

// eventually waits in fake time until holds returns true, and returns the elapsed time.
func eventually(t *testing.T, within time.Duration, what string, holds func() bool) time.Duration {
	t.Helper()
	start := time.Now()
	for !holds() {
		if time.Since(start) > within {
			t.Fatalf("%s: not within %s", what, within)
		}
		time.Sleep(20 * time.Millisecond)
		synctest.Wait()
	}
	return time.Since(start)
}

// allSeeState reports whether each of peers sees each of others in state want.
func allSeeState(peers []*peer, others []*peer, want State) bool {
	for _, p := range peers {
		for _, o := range others {
			if p != o && (p.stateOf(o) != want || p.detector.State(o.id) != want) {
				return false
			}
		}
	}
	return true
}
