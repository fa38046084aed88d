package membership

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/testcluster/memnet"
)

// restartAtHosts restarts nodes at new addresses: peers[nodes[n]] moves to host at[n].
func restartAtHosts(t *testing.T, net *memnet.Network, peers []*peer, nodes, at []int, join ...string) {
	t.Helper()
	for _, i := range nodes {
		net.DisconnectHost(peers[i].addr)
		peers[i].stop()
	}
	for n, i := range nodes {
		peers[i] = startPeer(t, net, i+1, peerOptions{hostNumber: at[n], seeds: join})
	}
}

// allSeeCurrentAddrs reports whether every peer sees all others as alive at their current addresses.
func allSeeCurrentAddrs(peers []*peer) bool {
	for _, p := range peers {
		for _, o := range peers {
			if n, _ := p.Node(o.id); p != o && (n.State != Alive || n.Addr != o.addr) {
				return false
			}
		}
	}
	return allSeeState(peers, peers, Alive)
}

// Two pods swap addresses. Each must be found at its new address, because a node is identified by
// its ID.
func TestTwoNodesSwapAddresses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, false)
		defer func() { stopPeers(peers) }()
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		restartAtHosts(t, net, peers, []int{3, 4}, []int{5, 4}, hostAddr(1))
		took := eventually(t, time.Minute, "each is found at the other's address", func() bool { return allSeeCurrentAddrs(peers) })
		t.Logf("found after %s", took)
	})
}

// All pods get new addresses at once, so all stored addresses are stale. The nodes rediscover each
// other through a join address that is reachable.
func TestAllNodesChangeAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, true)
		defer func() { stopPeers(peers) }()
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		restartAtHosts(t, net, peers, []int{0, 1, 2, 3, 4}, []int{11, 12, 13, 14, 15}, hostAddr(11))
		took := eventually(t, time.Minute, "all are found at their new addresses", func() bool { return allSeeCurrentAddrs(peers) })
		t.Logf("found after %s", took)
	})
}

// If a second node starts on a copy of a node's data directory, peers keep using the original and
// count the address conflicts.
func TestClonedNodeIsNotMistakenForOriginal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, false)
		defer stopPeers(peers)
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		clone := startPeer(t, net, 5, peerOptions{hostNumber: 55, seeds: []string{hostAddr(1)}})
		defer clone.stop()
		for range 120 {
			time.Sleep(time.Second)
			if !allSeeCurrentAddrs(peers) {
				t.Fatal("the clone changed the address or liveness of the original")
			}
		}
		for _, p := range peers[:4] {
			if p.Stats().AddressConflicts == 0 {
				t.Errorf("%s did not count the address conflict", p.ip)
			}
		}
	})
}
