package ring

import (
	"math"
	"slices"
)

// slotBounds gives the number of partitions (slots) that each node may own at each replication
// factor N in a balanced layout. The number is a range because of rounding: if 3 equal nodes share
// 16 partitions, any one of them may own 6 instead of 5. All slices are indexed by
// (N-1)*len(members)+node.
type slotBounds struct {
	minSlots        []int  // the fewest partitions that the node may own
	allowsExtraSlot []bool // whether the node may also own minSlots+1 partitions
	// swapGroupIDs holds a pool ID for each node. Nodes in the same pool may trade partitions
	// without unbalancing the layout. See assignSwapGroups.
	swapGroupIDs []int
}

// computeBounds returns how many partitions each node may own in a balanced layout. quota describes
// one balanced layout: quota[m*len(members)+node] is the number of owner lists that have the node
// at position m.
func (pl *planner) computeBounds(quota []int) *slotBounds {
	members, numPools := len(pl.members), 1+len(pl.dcSize)+len(pl.zoneSize)
	b := &slotBounds{make([]int, len(quota)), make([]bool, len(quota)), nil}
	total := make([]int, members)
	for m := range pl.replicas {
		for i := range members {
			total[i] += quota[m*members+i]
		}
		pool := pl.assignSwapGroups(m, total)
		b.swapGroupIDs = append(b.swapGroupIDs, pool...)
		// Partitions are assigned in ascending order of slotPriority. For each pool of nodes, find
		// the priority of the last assignment that was made and of the first that was not. If they
		// tie, the choice between the tied nodes was arbitrary, so any of them may own the extra
		// partition.
		lastPriority, nextPriority := make([]float64, numPools), slices.Repeat([]float64{math.Inf(1)}, numPools)
		for i, n := range total {
			if n > 0 {
				lastPriority[pool[i]] = max(lastPriority[pool[i]], pl.slotPriority(i, n-1))
			}
			if n < pl.partitions {
				nextPriority[pool[i]] = min(nextPriority[pool[i]], pl.slotPriority(i, n))
			}
		}
		for i, n := range total {
			idx := m*members + i
			switch {
			case n > 0 && pl.slotPriority(i, n-1) >= nextPriority[pool[i]]:
				b.minSlots[idx], b.allowsExtraSlot[idx] = n-1, true
			default:
				b.minSlots[idx], b.allowsExtraSlot[idx] = n,
					n < pl.partitions && pl.slotPriority(i, n) <= lastPriority[pool[i]]
			}
		}
	}
	return b
}

// dcCapacity returns the maximum number of partition replicas that one datacenter may hold at
// replication factor m+1.
func (pl *planner) dcCapacity(m int) int { return pl.partitions * (pl.dcPassByColumn[m] + 1) }

// zoneCapacity returns the maximum number of partition replicas that zone z may hold at replication
// factor m+1.
func (pl *planner) zoneCapacity(m, z int) int {
	return pl.partitions * (pl.zonePassByDC[pl.zoneDC[z]][pl.dcPassByColumn[m]] + 1)
}

// assignSwapGroups returns a pool ID for each node. Nodes in the same pool may trade partitions at
// replication factor m+1. total holds each node's partition count at that factor.
//
// The weight of a zone or datacenter can entitle it to more replicas than zoneCapacity or
// dcCapacity allows. Its nodes then form a separate pool. All other nodes are in pool 0.
func (pl *planner) assignSwapGroups(m int, total []int) (pool []int) {
	zones, numDCs := len(pl.zoneSize), len(pl.dcSize)
	zoneSlots, dcSlots := make([]int, zones), make([]int, numDCs)
	zoneNext, dcNext := slices.Repeat([]float64{math.Inf(1)}, zones), slices.Repeat([]float64{math.Inf(1)}, numDCs)
	lastPriority := 0.0
	for i, n := range total {
		z, d := pl.memberZone[i], pl.memberDC(i)
		zoneSlots[z] += n
		dcSlots[d] += n
		if n > 0 {
			lastPriority = max(lastPriority, pl.slotPriority(i, n-1))
		}
		if n < pl.partitions {
			zoneNext[z], dcNext[d] = min(zoneNext[z], pl.slotPriority(i, n)), min(dcNext[d], pl.slotPriority(i, n))
		}
	}
	pool = make([]int, len(total))
	for i := range total {
		switch z, d := int(pl.memberZone[i]), pl.memberDC(i); {
		case zoneSlots[z] == pl.zoneCapacity(m, z) && zoneNext[z] < lastPriority:
			pool[i] = 1 + numDCs + z
		case dcSlots[d] == pl.dcCapacity(m) && dcNext[d] < lastPriority:
			pool[i] = 1 + d
		}
	}
	return pool
}

// slotPriority ranks a node for receiving another partition. slots is the number of partitions that
// the node already has. The node with the lowest value is next, which keeps partition counts
// proportional to weights (the Sainte-Laguë apportionment method; see planner.nodeQuotasPerColumn).
func (pl *planner) slotPriority(node, slots int) float64 {
	return float64(2*slots+1) / float64(pl.members[node].Weight)
}
