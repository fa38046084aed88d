package cluster

import (
	"fmt"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// StoredGossipAddrs returns the gossip addresses in the cluster metadata, which a restarted node
// uses to find its peers.
func (v *View) StoredGossipAddrs() []string {
	var out []string
	snap := v.meta.Snapshot()
	for id, a := range snap.Nodes {
		if id != v.self && a.GossipAddr != "" && !snap.Departed[id].HandedOffOrDead {
			out = append(out, a.GossipAddr)
		}
	}
	return out
}

// ValidatePeer rejects gossip from a node of another cluster. It also rejects a node that has a
// member's name but a different ID, with the exceptions of mayShareName. It
// runs under memberlist's lock, so it must only read state.
func (v *View) ValidatePeer(meta *peerpb.GossipMeta) error {
	snap := v.meta.Snapshot()
	if id := meta.GetClusterId(); snap.Bootstrapped() && len(id) > 0 && string(id) != string(snap.ClusterID[:]) {
		return fmt.Errorf("the node belongs to a different cluster with the same name (id %x)", id)
	}
	a := metadata.NodeAttributesFromProto(meta.GetAttributes())
	if snap.IsMember(a.ID) {
		return nil
	}
	if member, ok := snap.MemberNamed(a.Name); ok && !v.mayShareName(snap, member, a.ID) {
		advice := "replace the member with this node (starling cluster replace " + a.Name + ")"
		if snap.SelfHealing.On {
			advice = "self-healing can replace it with this node once it is marked dead"
		}
		return fmt.Errorf("the name %q belongs to the member with id %v, but this node has id %v; "+
			"if that member lost its disk, %s", a.Name, member, a.ID, advice)
	}
	return nil
}

// mayShareName reports whether a node may have a member's name: it is the staged replacement, it may
// become the replacement through self-healing, or it is the member's predecessor and must hand off its data.
func (v *View) mayShareName(snap *metadata.Snapshot, member, id ring.NodeID) bool {
	if snap.IsStagedReplacement(member, id) || snap.Departed[id].Automatic {
		return true
	}
	peer, known := v.gossip.Node(member)
	return snap.SelfHealing.On && member != v.self && (!known || peer.State != membership.Alive)
}
