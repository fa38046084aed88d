package planner

import (
	"slices"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/ring"
)

// Remedy is the operator action needed for an unreachable node that blocks a rebalance. If a node
// needs several remedies, the highest value applies.
type Remedy uint8

// The remedies.
const (
	NoRemedy Remedy = iota
	// RemedySkipNode applies to a node that the rebalance removes. The operator must declare it
	// permanently lost ("starling cluster skip"). No acknowledged write is lost.
	RemedySkipNode
	// RemedyAcceptLoss is like RemedySkipNode, but the operator must also accept the loss of the writes
	// that only the skipped nodes hold.
	RemedyAcceptLoss
	// RemedyRestart means that the operator must restart the node, because it remains a member
	// after the rebalance and therefore cannot be skipped.
	RemedyRestart
)

// Outage describes the unreachable members during a rebalance.
type Outage struct {
	Epoch   *ring.Epoch    // holds the ring layouts before and after the rebalance
	Quorums []ring.Quorums // each combination of replication group, R and W in use
	// Down is the set of unreachable members, and DeclaredDead is the set that was declared dead.
	Down, DeclaredDead map[ring.NodeID]bool
	Departed           map[ring.NodeID]metadata.Departure // nodes that are out of the ring
	// Waived holds the Quorums whose buckets may lose the writes of the DeclaredDead members.
	Waived map[ring.Quorums]bool
}

// Remedies returns the operator action for each unreachable node that blocks the rebalance. blocked
// lists the unmet conditions that keep the rebalance from committing.
func (o Outage) Remedies(blocked []ring.Block) map[ring.NodeID]Remedy {
	out := make(map[ring.NodeID]Remedy)
	for _, b := range blocked {
		for _, id := range o.blockingNodes(b) {
			out[id] = max(out[id], o.remedyFor(id, RemedySkipNode))
		}
		if b.Rule == ring.NewComplete {
			sources, r := o.downStreamSources(b.Partition, b.N)
			for _, id := range sources {
				out[id] = max(out[id], o.remedyFor(id, r))
			}
		}
	}
	return out
}

// blockingNodes returns the unreachable nodes that the rebalance needs in order to meet b, one of
// its conditions for committing. It returns nil if the reachable owners are enough. If restarting
// the nodes that stay in the ring would be enough, it omits the nodes that are leaving.
func (o Outage) blockingNodes(b ring.Block) []ring.NodeID {
	down := o.downNodesAmong(b.Missing)
	shortfall := b.Need - b.Have - (len(b.Missing) - len(down))
	if shortfall <= 0 {
		return nil
	}
	staying := slices.DeleteFunc(slices.Clone(down), func(id ring.NodeID) bool { return !o.remainsMember(id) })
	if len(staying) >= shortfall {
		return staying
	}
	return down
}

// downStreamSources returns the unreachable owners of partition p that the new owners need as
// streaming sources. It returns nil if the reachable owners suffice. The returned remedy applies
// only to nodes that are leaving the ring.
func (o Outage) downStreamSources(p, group int) ([]ring.NodeID, Remedy) {
	isLost := func(id ring.NodeID) bool { return o.Departed[id].DataLost }
	down := o.downNodesAmong(slices.DeleteFunc(slices.Clone(o.Epoch.Owners(p, group)), isLost))
	receiver := o.Epoch.NextOwners(p, group)[0] // until the commit, all new owners need the same sources
	if transfer.MayOmitSources(o.Epoch, receiver, p, group, transfer.RequiredSources(o.Epoch, p, group, o.Quorums), down, isLost) {
		return nil, NoRemedy
	}
	leaving := func(id ring.NodeID) bool { return o.DeclaredDead[id] || o.Down[id] && !o.remainsMember(id) }
	if transfer.CanStreamWithoutDead(o.Epoch, p, group, transfer.WithoutWaived(o.Quorums, o.Waived), leaving) {
		return slices.DeleteFunc(down, func(id ring.NodeID) bool { return o.DeclaredDead[id] }), RemedySkipNode
	}
	return down, RemedyAcceptLoss
}

func (o Outage) downNodesAmong(ids []ring.NodeID) []ring.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id ring.NodeID) bool { return !o.Down[id] })
}

// remainsMember reports whether id is still a member after the rebalance.
func (o Outage) remainsMember(id ring.NodeID) bool {
	_, member := o.Epoch.Next.Member(id)
	return member
}

// remedyFor returns RemedyRestart if id remains a member, and ifLeaving otherwise.
func (o Outage) remedyFor(id ring.NodeID, ifLeaving Remedy) Remedy {
	if o.remainsMember(id) {
		return RemedyRestart
	}
	return ifLeaving
}
