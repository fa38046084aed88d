package handoff

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
)

// hasJoined reports whether a node is in the committed layout, and is not being removed as dead. Having
// the data is not enough for a replacement: until the commit, requests also need a quorum of the old
// owners, of which one is dead.
func hasJoined(snap *metadata.Snapshot, id ring.NodeID) bool {
	if snap.Epoch == nil {
		return false
	}
	_, member := snap.Epoch.Base.Member(id)
	return member && !snap.DeclaredDead(snap.Epoch)[id]
}

// isNewcomer reports whether the latest committed rebalance added a node.
func isNewcomer(snap *metadata.Snapshot, id ring.NodeID) bool {
	for _, c := range slices.Backward(snap.History) {
		// An aborted rebalance can have had the same target version, but only before the committed one.
		if c.Kind == peerpb.EpochChange_KIND_BEGUN && c.ToLayoutVersion == snap.Epoch.Base.Version() {
			return slices.Contains(c.Added, id)
		}
	}
	return false
}

// checkSpare returns an error unless the cluster is whole without this node, which has not joined it.
func checkSpare(c Cluster, snap *metadata.Snapshot) error {
	self, name := c.Self(), c.Name(c.Self())
	if snap.Epoch == nil {
		return fmt.Errorf("%w (it is not in a cluster)", ErrDataMissing)
	}
	_, departed := snap.Departed[self]
	_, handsOff := snap.PendingHandoffs()[self]
	_, isNamesake := snap.MemberNamed(name)
	predecessor, _ := snap.LastDeparture(name)
	var reason string
	switch {
	case departed, handsOff, snap.DeclaredDead(snap.Epoch)[self]:
		reason = "it is leaving the ring"
	case snap.IsMember(self):
		reason = "the rebalance that adds it has not committed"
	case isNamesake:
		reason = "it has not replaced the member with its name"
	case predecessor.Automatic:
		reason = "it has not rejoined since self-healing removed it"
	case slices.ContainsFunc(snap.Members(), func(m ring.Member) bool { return !c.Alive(m.ID) }):
		reason = "it may have to replace a member that is down"
	default:
		return nil
	}
	return fmt.Errorf("%w (%s; see starling cluster status)", ErrDataMissing, reason)
}
