package cluster

import (
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// RankAmongLiveMembers returns this node's zero-based position among the live members of e's current ring
// layout, or -1 if this node is not in the layout.
func (v *View) RankAmongLiveMembers(e *ring.Epoch) int {
	rank := 0
	for _, m := range e.Base.Members() {
		if m.ID == v.self {
			return rank
		}
		if v.detector.State(m.ID) == membership.Alive {
			rank++
		}
	}
	return -1
}

// IsFirstLiveMember reports whether this node is the first live member of the current ring layout.
func (v *View) IsFirstLiveMember() bool {
	snap := v.meta.Snapshot()
	return snap.Bootstrapped() && v.RankAmongLiveMembers(snap.Epoch) == 0
}

// KnownNodes returns the members, the former members that are still handing off data, and any other
// nodes seen through gossip, except dead ones that have permanently left.
func (v *View) KnownNodes(snap *metadata.Snapshot) []ring.NodeID {
	seen := map[ring.NodeID]bool{v.self: true}
	for _, id := range snap.DataHolders() {
		seen[id] = true
	}
	for _, node := range v.Nodes() {
		if node.State == membership.Alive || !snap.Departed[node.ID].HandedOffOrDead {
			seen[node.ID] = true
		}
	}
	out := make([]ring.NodeID, 0, len(seen))
	for id := range seen {
		out = append(out, id)
	}
	return out
}
