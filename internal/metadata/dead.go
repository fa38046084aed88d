package metadata

import "github.com/starling-db/starling/ring"

// DeclaredDead returns the members of e.Base (the ring before any rebalance) that were
// declared permanently dead. A node qualifies if "starling cluster skip" told the cluster to stop
// waiting for it, or if e removes or replaces it as a lost node. e is either the current epoch or
// the epoch that would apply the staged topology changes.
func (s *Snapshot) DeclaredDead(e *ring.Epoch) map[ring.NodeID]bool {
	dead := make(map[ring.NodeID]bool)
	for id, d := range s.Departed {
		if d.HandedOffOrDead && isMember(e.Base, id) {
			dead[id] = true
		}
	}
	if s.Healing && e.Number == s.Epoch.Number {
		for _, id := range e.Leaving() {
			dead[id] = true
		}
	}
	for _, c := range s.StagedChanges {
		// Check that e really removes the node. A removal that was staged just as the rebalance
		// began may not be part of the rebalance.
		if id := toNodeID(c.GetNodeId()); c.GetGone() && e.Joint() && !isMember(e.Next, id) {
			dead[id] = true
		}
	}
	return dead
}
