package cluster

import (
	"context"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/ring"
)

// Prober pings nodes.
type Prober interface {
	// Probe pings a node, records the reply and reports whether the node answered.
	Probe(ctx context.Context, id ring.NodeID) bool
}

// VerifyReadinessLoop runs until ctx is canceled. When gossip, which may be stale, reports that a
// previously ready peer is not ready, the loop pings the peer to find out.
func (v *View) VerifyReadinessLoop(ctx context.Context, p Prober) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.peerReadiness.verifyCh:
			v.peerReadiness.probeUnverified(func(id ring.NodeID) { p.Probe(ctx, id) }, v.monotonicNow)
		}
	}
}

// ProbeJoinersLoop pings the nodes that are ready but not yet members, after each call of
// WakeJoinerProbes. The pings open connections in advance, which leaves less work for the busy
// start of a rebalance.
func (v *View) ProbeJoinersLoop(ctx context.Context, p Prober) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-v.probeJoinersCh:
		}
		for _, peer := range v.gossip.Nodes() {
			_, connected := v.connectedJoiners.Load(peer.ID)
			if !connected && peer.ID != v.self && peer.State == membership.Alive &&
				peer.Meta.GetReady() && !v.meta.Snapshot().IsMember(peer.ID) &&
				p.Probe(ctx, peer.ID) {
				v.connectedJoiners.Store(peer.ID, nil)
			}
		}
	}
}
