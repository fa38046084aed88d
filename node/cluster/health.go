package cluster

import (
	"iter"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/ring"
)

// Alive reports whether id is the local node or a peer that the failure detector considers alive.
func (v *View) Alive(id ring.NodeID) bool {
	return id == v.self || v.detector.State(id) == membership.Alive
}

// FullyHealthy reports whether a peer is alive, is not suspected of having failed, and has not
// reported that it is not ready.
func (v *View) FullyHealthy(id ring.NodeID) bool { return v.Health(id) == coordinator.Up }

// Latency returns the smoothed response time of a peer.
func (v *View) Latency(id ring.NodeID) time.Duration { return v.detector.Latency(id) }

// WakeJoinerProbes wakes ProbeJoinersLoop, which pings the nodes that are ready but not yet
// members. Reachable returns true for such a node once it has answered.
func (v *View) WakeJoinerProbes() { workers.Notify(v.probeJoinersCh) }

// Responsive reports whether a peer is answering requests, even if slowly.
func (v *View) Responsive(id ring.NodeID) bool {
	return v.detector.State(id) == membership.Alive || v.detector.Responsive(id)
}

// maxSlowPeerSilence spans several probes of a suspect peer.
const maxSlowPeerSilence = 30 * time.Second

// MayRespond reports whether background work that needs a peer should ask it. Health counts a slow peer as down
// between its replies, which suits only requests that can use another node.
func (v *View) MayRespond(id ring.NodeID) bool {
	_, unready := v.peerReadiness.notReadySince(id)
	return v.Health(id) != coordinator.Down || !unready && v.detector.RepliedWithin(id, maxSlowPeerSilence)
}

// GossipDead reports whether a peer is dead or has left, according to gossip.
func (v *View) GossipDead(id ring.NodeID) bool {
	s := v.detector.State(id)
	return s == membership.Dead || s == membership.Left
}

// Reachable reports whether requests can be sent to a node immediately. The node must be alive
// and, unless it is a member, also ready and connected.
func (v *View) Reachable(id ring.NodeID) bool {
	if v.detector.State(id) != membership.Alive {
		return false
	}
	if v.meta.Snapshot().IsMember(id) {
		return true
	}
	_, unready := v.peerReadiness.notReadySince(id)
	_, connected := v.connectedJoiners.Load(id)
	return connected && !unready
}

// LivePeers yields the other members that are alive. Liveness is checked as iteration proceeds.
func (v *View) LivePeers() iter.Seq[ring.NodeID] {
	return func(yield func(ring.NodeID) bool) {
		for _, m := range v.meta.Snapshot().Members() {
			if m.ID != v.self && v.detector.State(m.ID) == membership.Alive && !yield(m.ID) {
				return
			}
		}
	}
}

// Health maps the failure detector's state to the coordinator's. A peer that reports itself not
// ready, for example because of clock skew, counts as down. For the first notReadyGracePeriod it
// counts only as slow, because gossip lags and the peer may already be ready.
func (v *View) Health(id ring.NodeID) coordinator.Health {
	if since, unready := v.peerReadiness.notReadySince(id); unready {
		if v.monotonicNow()-since < notReadyGracePeriod {
			return coordinator.Slow
		}
		return coordinator.Down
	}
	switch v.detector.State(id) {
	case membership.Alive:
		return coordinator.Up
	case membership.Suspect:
		if v.detector.Responsive(id) {
			return coordinator.Slow
		}
	}
	return coordinator.Down
}

// ReachesMajority reports whether the local node and the peers that are not down form a majority of
// the members.
func (v *View) ReachesMajority() bool {
	return v.isMajority(func(id ring.NodeID) bool { return id == v.self || v.Health(id) != coordinator.Down })
}

// isMajority reports whether more than half of the members match.
func (v *View) isMajority(match func(ring.NodeID) bool) bool {
	members := v.meta.Snapshot().Members()
	matches := 0
	for _, m := range members {
		if match(m.ID) {
			matches++
		}
	}
	return 2*matches > len(members)
}

// notReadyGracePeriod is how long a peer that reports not ready counts as slow rather than down.
const notReadyGracePeriod = time.Second

// Bounds of the automatic delay before a hedged read. Without the minimum, a very low p95 latency
// would cause nearly every read to be sent twice. disabledHedgeDelay is long enough to disable
// hedging.
const (
	minHedgeDelay      = 2 * time.Millisecond
	maxHedgeDelay      = 100 * time.Millisecond
	disabledHedgeDelay = 24 * time.Hour
)

// HedgeDelay returns how long a read waits for a replica before it also asks another one.
func (v *View) HedgeDelay(id ring.NodeID) time.Duration {
	switch h := v.hedge; {
	case h.Auto:
		p95 := v.detector.LatencyP95(id)
		if p95 == 0 {
			p95 = maxHedgeDelay / 4
		}
		return min(max(2*p95, minHedgeDelay), maxHedgeDelay)
	case h.After > 0:
		return h.After
	default:
		return disabledHedgeDelay
	}
}
