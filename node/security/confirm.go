package security

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// AwaitPeers waits briefly for the live peers to store the changes that this node has made to the access
// list. It returns the sorted names of the nodes that did not confirm them.
func (a *Access) AwaitPeers(ctx context.Context) (missedNodes []string) {
	ctx, cancel := context.WithTimeout(ctx, metadata.ConfirmationTimeout(ctx, peerSyncTimeout))
	defer cancel()
	snap := a.opts.View.Snapshot()
	peers := snap.ServingPeers(a.opts.View.Self())
	confirmed := make([]bool, len(peers))
	workers.ParallelFor(len(peers), func(i int) { confirmed[i] = a.awaitPeer(ctx, peers[i]) })
	var missed []ring.NodeID
	for i, id := range peers {
		if !confirmed[i] {
			missed = append(missed, id)
		}
	}
	return snap.SortedNames(missed)
}

// awaitPeer pings a peer until it has the local access list, and reports whether it does. A ping makes the
// peer fetch the list, and the reply carries the fingerprint of the list that the peer has persisted.
func (a *Access) awaitPeer(ctx context.Context, id ring.NodeID) bool {
	pauses := backoff.Policy{Min: 10 * time.Millisecond, Max: 200 * time.Millisecond}
	// Other changes may arrive meanwhile. Every later version of the local list includes this one.
	sufficient := map[uint64]bool{a.Fingerprint(): true}
	for attempt := 0; a.Alive(id) && workers.Sleep(ctx, pauses.Delay(attempt)); attempt++ {
		a.opts.Prober.Ping(ctx, id)
		sufficient[a.Fingerprint()] = true
		if sufficient[a.syncer.PeerFingerprint(id)] {
			return true
		}
	}
	return false
}
