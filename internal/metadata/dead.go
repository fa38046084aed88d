package metadata

import "github.com/starling-db/starling/ring"

// DeclaredDead returns the members of e's base layout (the ring before any rebalance in progress)
// that an operator has declared permanently dead: nodes that the cluster was told to stop waiting
// for (starling cluster skip), and nodes that e removes or replaces as lost nodes. e is the current
// epoch, or the epoch that would apply the staged changes.
func (s *Snapshot) DeclaredDead(e *ring.Epoch) map[ring.NodeID]bool {
	dead := make(map[ring.NodeID]bool)
	for id, d := range s.Departed {
		if d.HandedOffOrDead && isMember(e.Base, id) {
			dead[id] = true
		}
	}
	for _, c := range s.Staged {
		// A change that was staged concurrently with the start of the rebalance is not part of it.
		if id := toNodeID(c.GetNodeId()); c.GetGone() && e.Joint() && !isMember(e.Next, id) {
			dead[id] = true
		}
	}
	return dead
}
