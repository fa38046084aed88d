package membership

import (
	"testing"
	"testing/synctest"
	"time"
)

// If a member crashes and restarts without any known peers, the other nodes must contact it
// promptly, even after a long period of stable membership.
func TestLostNodeIsRejoinedPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := startPeers(t, net, 5, true)
		defer func() { stopPeers(peers) }()
		eventually(t, time.Minute, "five nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		for range 10 {
			time.Sleep(time.Minute)
			net.DisconnectHost(peers[4].addr)
			peers[4].stop()
			eventually(t, time.Minute, "the others notice", func() bool {
				return allSeeState(peers[:4], peers[4:], Dead)
			})
			peers[4] = startPeer(t, net, 5, peerOptions{})
			eventually(t, time.Minute, "it is found", func() bool { return allSeeState(peers[:4], peers[4:], Alive) })
		}
	})
}

// TriggerRejoin promptly contacts a new peer, even if the membership has long been stable.
func TestNewPeerIsJoinedPromptly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newLossyLAN()
		peers := []*peer{
			startPeer(t, net, 1, peerOptions{storedAddrs: []string{hostAddr(3)}}),
			startPeer(t, net, 2, peerOptions{seeds: []string{hostAddr(1)}}),
		}
		defer func() { stopPeers(peers) }()
		eventually(t, time.Minute, "two nodes meet", func() bool { return allSeeState(peers, peers, Alive) })
		for range 10 {
			time.Sleep(time.Minute)
			third := startPeer(t, net, 3, peerOptions{})
			peers[0].TriggerRejoin()
			eventually(t, time.Second, "the third is found", func() bool { return peers[0].stateOf(third) == Alive })
			if err := third.Leave(t.Context()); err != nil {
				t.Fatal(err)
			}
			third.stop()
		}
	})
}
