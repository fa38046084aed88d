package coordinator

import (
	"slices"

	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// initForRebalance fills in the placement during a rebalance, when both the current and the next
// ring layout need a quorum. It lists the owners in both layouts first, then those only in the
// current layout, which hold the item, then those only in the next layout, which may not have
// received it yet. The fallbacks of both layouts follow.
//
// If the next layout has more partitions, the epoch uses its partitions. Each of them lies within
// one partition of the current layout, so it has exactly one owner set per layout.
func (pl *placement) initForRebalance() {
	base, next := pl.epoch.Owners(pl.partition, pl.group), pl.epoch.NextOwners(pl.partition, pl.group)
	pl.n = max(len(base), len(next))
	pl.nodes = pl.epoch.ActiveOwners(pl.partition, pl.group)
	pl.numOwners = len(pl.nodes)
	pl.layoutOwnerSets = []quorum.OwnerSet{pl.ownerSet(base), pl.ownerSet(next)}
	pl.addNodes(pl.epoch.Guardians(pl.partition, pl.group))
	pl.addNodes(pl.epoch.NextGuardians(pl.partition, pl.group))
}

// addNodes appends the nodes that are not yet in pl.nodes.
func (pl *placement) addNodes(nodes []ring.NodeID) {
	for _, id := range nodes {
		if !slices.Contains(pl.nodes, id) {
			pl.nodes = append(pl.nodes, id)
		}
	}
}

func (pl *placement) ownerSet(owners []ring.NodeID) quorum.OwnerSet {
	set := quorum.OwnerSet{N: len(owners)}
	for _, id := range owners {
		set.Replicas = set.Replicas.With(slices.Index(pl.nodes, id))
	}
	return set
}

// requiredResponses returns how many owners of the current layout must answer at a consistency
// level. A numeric level is not capped at N, so the request is rejected if the bucket's N has
// dropped below it since the request was admitted.
func (pl *placement) requiredResponses(level int) int {
	if level > 0 {
		return level
	}
	return ring.RequiredResponses(level, pl.epoch.Replicas(pl.group))
}

// putPlan returns the quorum plan for a write.
func (pl *placement) putPlan(w int, strict bool) quorum.PutPlan {
	return quorum.PutPlan{
		N: pl.numOwners, W: pl.requiredResponses(w), OwnerSets: pl.ownerSets(w), Strict: strict,
		Up: pl.usableReplicas(strict), Self: pl.selfIndex, Datacenters: pl.datacenterIDs(),
	}
}

// sortSharedOwnersFirst stably moves the nodes that are owners in both the current and the next
// ring layout to the front.
func (pl *placement) sortSharedOwnersFirst(owners []ring.NodeID) []ring.NodeID {
	if pl.layoutOwnerSets == nil {
		return owners
	}
	both := pl.layoutOwnerSets[0].Replicas & pl.layoutOwnerSets[1].Replicas
	slices.SortStableFunc(owners, func(a, b ring.NodeID) int {
		return sharedOwnerRank(pl, both, a) - sharedOwnerRank(pl, both, b)
	})
	return owners
}

func sharedOwnerRank(pl *placement, both quorum.ReplicaSet, id ring.NodeID) int {
	if both.Has(slices.Index(pl.nodes, id)) {
		return 0
	}
	return 1
}
