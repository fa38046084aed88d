package cluster

import (
	"fmt"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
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
// member's name but a different ID, unless that node is the member's designated replacement. It
// runs under memberlist's lock, so it must only read state.
func (v *View) ValidatePeer(meta *pb.GossipMeta) error {
	snap := v.meta.Snapshot()
	if id := meta.GetClusterId(); snap.Bootstrapped() && len(id) > 0 && string(id) != string(snap.ClusterID[:]) {
		return fmt.Errorf("the node belongs to a different cluster with the same name (id %x)", id)
	}
	a := metadata.NodeAttributesFromProto(meta.GetAttributes())
	if snap.IsMember(a.ID) {
		return nil
	}
	if member, ok := snap.MemberNamed(a.Name); ok && !snap.IsStagedReplacement(member, a.ID) {
		return fmt.Errorf("the name %q belongs to the member with id %v, but this node has id %v; "+
			"if that member lost its disk, replace the member with this node "+
			"(starling cluster replace %s)", a.Name, member, a.ID, a.Name)
	}
	return nil
}
