package membership

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/ring"
)

// newLossyLAN returns a network with the latency and packet loss of a busy datacenter.
func newLossyLAN() *memnet.Network {
	return memnet.New(memnet.Options{
		Rand:            rand.New(rand.NewPCG(7, 7)),
		LossProbability: 0.02,
		MinLatency:      200 * time.Microsecond,
		MaxLatency:      2 * time.Millisecond,
	})
}

func TestFiveNodesDiscoverEachOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		peers := startPeers(t, newLossyLAN(), 5, false)
		defer stopPeers(peers)
		took := eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		t.Logf("met after %s", took)

		peers[3].ready.Store(true)
		peers[3].ScheduleMetaUpdate()
		eventually(t, time.Minute, "the metadata update spreads", func() bool {
			for _, p := range peers {
				if n, _ := p.Node(peers[3].id); p != peers[3] && !n.Meta.GetReady() {
					return false
				}
			}
			return true
		})
	})
}

func TestKilledNodeIsDetected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, false)
		defer stopPeers(peers)
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })

		net.DisconnectHost(peers[4].addr)
		took := eventually(t, time.Minute, "the death is seen by all", func() bool {
			return allSeeState(peers[:4], peers[4:], Dead)
		})
		t.Logf("detected after %s", took)

		peers[4].stop()
		peers[4] = startPeer(t, net, 5, peerOptions{seeds: []string{hostAddr(1)}})
		took = eventually(t, time.Minute, "the return is seen by all", func() bool {
			return allSeeState(peers, peers, Alive)
		})
		t.Logf("back after %s", took)
	})
}

func TestLeaveIsNotDeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// Without packet loss, the first gossip round delivers the departure to three nodes. A node
		// that misses it may see a failure instead.
		peers := startPeers(t, memnet.New(memnet.Options{MaxLatency: time.Millisecond}), 5, false)
		defer stopPeers(peers)
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		if err := peers[4].Leave(t.Context()); err != nil {
			t.Fatal(err)
		}
		eventually(t, time.Minute, "peers see the node leave", func() bool {
			left := 0
			for _, p := range peers[:4] {
				switch n, _ := p.Node(peers[4].id); n.State {
				case Left:
					left++
				case Dead:
				default:
					return false
				}
			}
			return left >= 3
		})
		peers[4].ScheduleMetaUpdate() // must do nothing: memberlist would panic once it has reaped this node
		time.Sleep(2 * time.Minute)
		if err := peers[4].Leave(t.Context()); err != nil {
			t.Fatalf("leaving twice: %v", err)
		}
	})
}

// A partition must heal even after ten minutes, when memberlist has reaped the nodes on the other
// side.
func TestLongPartitionHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, true)
		defer stopPeers(peers)
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })

		for _, a := range peers[:2] {
			for _, b := range peers[2:] {
				net.CutLink(a.ip, b.ip)
				net.CutLink(b.ip, a.ip)
			}
		}
		eventually(t, time.Minute, "both sides notice", func() bool {
			return allSeeState(peers[:2], peers[2:], Dead) && allSeeState(peers[2:], peers[:2], Dead)
		})
		time.Sleep(10 * time.Minute)
		net.Heal()
		took := eventually(t, time.Minute, "the sides meet again", func() bool {
			return allSeeState(peers, peers, Alive)
		})
		t.Logf("met again after %s", took)
	})
}

func TestOtherClustersNameIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		ours := startPeer(t, net, 1, peerOptions{})
		theirs := startPeer(t, net, 2, peerOptions{cluster: "other", seeds: []string{hostAddr(1)}})
		defer stopPeers([]*peer{ours, theirs})
		time.Sleep(30 * time.Second)
		if len(ours.Nodes())+len(theirs.Nodes()) != 0 {
			t.Fatalf("met: %v, %v", ours.Nodes(), theirs.Nodes())
		}
		if ours.Stats().ForeignClusterTraffic == 0 {
			t.Error("gossip of another cluster was not counted")
		}
		time.Sleep(2 * time.Minute)
		if ago := ours.Stats().ForeignClusterTrafficAgo; ago > 10*time.Second {
			t.Errorf("the other cluster keeps trying, but its latest attempt was %v ago", ago)
		}
	})
}

func TestOtherClustersIDIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		a, b := bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{2}, 16)
		peers := []*peer{
			startPeer(t, net, 1, peerOptions{clusterID: a}),
			startPeer(t, net, 2, peerOptions{clusterID: a, seeds: []string{hostAddr(1)}}),
			startPeer(t, net, 3, peerOptions{clusterID: b, seeds: []string{hostAddr(1)}}),
			// A node without a cluster ID contacts both clusters. This must not merge them.
			startPeer(t, net, 4, peerOptions{seeds: []string{hostAddr(1), hostAddr(3)}}),
		}
		defer stopPeers(peers)
		time.Sleep(time.Minute)
		if !allSeeState(peers[:2], peers[:2], Alive) {
			t.Error("nodes of one cluster have not met")
		}
		if !allSeeState(peers[:2], peers[2:3], Dead) || !allSeeState(peers[2:3], peers[:2], Dead) {
			t.Error("nodes of two clusters have met")
		}
		if peers[0].Stats().RefusedNodes == 0 {
			t.Error("the refusal was not counted")
		}
	})
}

// A node is identified by its ID, so peers must find it after its pod changes address.
func TestNodeMovesToAnotherAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, false)
		defer stopPeers(peers)
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		net.DisconnectHost(peers[4].addr)
		peers[4].stop()
		peers[4] = startPeer(t, net, 5, peerOptions{hostNumber: 55, seeds: []string{hostAddr(1)}})
		took := eventually(t, time.Minute, "it is found at its new address", func() bool {
			for _, p := range peers[:4] {
				if n, _ := p.Node(peers[4].id); n.State != Alive || n.Addr != peers[4].addr {
					return false
				}
			}
			return allSeeState(peers, peers, Alive)
		})
		t.Logf("found after %s", took)
	})
}

func TestSubscribersSeeDeathBeforeRestart(t *testing.T) {
	b := eventQueue{events: map[ring.NodeID]event{}, wake: make(chan struct{}, 1)}
	id := nodeID(1)
	for _, alive := range []bool{true, false, true, true} {
		b.put(event{id: id, alive: alive})
	}
	if got := b.takeAll(); len(got) != 1 || !got[0].alive || !got[0].wasDown {
		t.Errorf("join, leave, join, update: %+v", got)
	}
	b.put(event{id: id, alive: true})
	b.put(event{id: id, alive: false})
	if got := b.takeAll(); len(got) != 1 || got[0].alive || got[0].wasDown {
		t.Errorf("join, leave: %+v", got)
	}
}

func TestLongNamesAreRefusedAtStart(t *testing.T) {
	id := nodeID(1)
	meta := &peerpb.GossipMeta{Attributes: &peerpb.NodeAttributes{Id: id[:], Name: strings.Repeat("n", 450)}}
	_, err := New(t.Context(), Options{ID: id, Cluster: "c", Local: fixedMeta{meta}})
	var long *MetaTooLongError
	if !errors.As(err, &long) || long.Size <= long.Limit {
		t.Fatalf("got %v", err)
	}
	meta.Attributes.Name, meta.Attributes.Id = "n", []byte("another")
	if _, err := New(t.Context(), Options{ID: id, Cluster: "c", Local: fixedMeta{meta}}); err == nil {
		t.Error("metadata of another node was accepted")
	}
}

// If the gossip metadata fits the size limit only without the feature level, the node must omit the
// feature level instead of failing to start.
func TestFeatureLevelOmittedIfMetaTooLong(t *testing.T) {
	id := nodeID(1)
	full := func(name int, featureLevel uint32) *peerpb.GossipMeta {
		return &peerpb.GossipMeta{
			Attributes: &peerpb.NodeAttributes{Id: id[:], Name: strings.Repeat("n", name), Knows: featureLevel},
		}
	}
	longest := 0
	for checkMeta(id, full(longest+1, 0)) == nil {
		longest++
	}
	failed := full(longest, 0)
	failed.StorageFailed = true
	if err := checkMeta(id, failed); err != nil {
		t.Errorf("the longest name does not fit after a storage failure: %v", err)
	}
	for name, want := range map[int]uint32{longest - 2: 1, longest - 1: 0, longest: 0} {
		if got, err := fitMetaToSizeLimit(id, full(name, 1)); err != nil || got.GetAttributes().GetKnows() != want {
			t.Errorf("a name of %d bytes, at most %d: feature level %d, %v", name, longest, got.GetAttributes().GetKnows(), err)
		}
	}
	withAPI := full(longest-2, 1)
	withAPI.ApiAddr, withAPI.ApiTlsName = "10.0.0.1:7404", "db"
	if got, err := fitMetaToSizeLimit(id, withAPI); err != nil || got.GetAttributes().GetKnows() != 1 {
		t.Errorf("the API's address was not dropped first: got %v, %v", got, err)
	}
	if _, err := fitMetaToSizeLimit(id, full(longest+1, 1)); err == nil {
		t.Error("a name that is too long was accepted")
	}
}

// TestHTTPHostOmittedIfMetaTooLong checks that a long host name in the derived HTTP address does not
// prevent a node from starting.
func TestHTTPHostOmittedIfMetaTooLong(t *testing.T) {
	id := nodeID(1)
	for length, omitted := range map[int]bool{60: false, 120: true} {
		host := strings.Repeat("h", length)
		meta := &peerpb.GossipMeta{Attributes: &peerpb.NodeAttributes{
			Id: id[:], ClientAddr: host + ":7400", PeerAddr: host + ":7401", GossipAddr: host + ":7402",
			HttpAddr: host + ":7403", Knows: 1,
		}}
		got, err := fitMetaToSizeLimit(id, meta)
		if a := got.GetAttributes(); err != nil || (a.GetHttpAddr() == ":7403") != omitted || a.GetKnows() != 1 {
			t.Errorf("host of %d bytes: got %v, %v", length, a, err)
		}
	}
}

func TestLeaveAfterContextEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := startPeer(t, newLossyLAN(), 1, peerOptions{})
		p.stop()
		waitForProbes()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := p.Leave(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("leaving a closed membership: %v", err)
		}
	})
}
