package ring

import (
	"math"
	"slices"
)

// slotBounds gives the number of partitions (slots) that each node may own at each replication
// factor N in a balanced layout. This is a range, because the quotas are only one of several
// balanced assignments when nodes tie for a slot. All slices are indexed by
// (N-1)*len(members)+node.
type slotBounds struct {
	minSlots   []int
	allowExtra []bool // whether the node may have minSlots+1 slots
	// exchangePool gives the ID of each node's pool (see slotPools). The planner may move a slot
	// from one node to another only if both are in the same pool.
	exchangePool []int
}

// computeBounds returns the balanced range of slot counts for each node, given the number of
// partitions that each node should own in each column (see quotas).
func (pl *planner) computeBounds(quota []int) *slotBounds {
	members, numPools := len(pl.members), 1+len(pl.dcSize)+len(pl.zoneSize)
	b := &slotBounds{make([]int, len(quota)), make([]bool, len(quota)), nil}
	total := make([]int, members)
	for m := range pl.replicas {
		for i := range members {
			total[i] += quota[m*members+i]
		}
		pool := pl.slotPools(m, total)
		b.exchangePool = append(b.exchangePool, pool...)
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
				b.minSlots[idx], b.allowExtra[idx] = n-1, true
			default:
				b.minSlots[idx], b.allowExtra[idx] = n,
					n < pl.partitions && pl.slotPriority(i, n) <= lastPriority[pool[i]]
			}
		}
	}
	return b
}

// dcCapacity returns the maximum number of grid cells that one datacenter may hold in columns 0 to
// m.
func (pl *planner) dcCapacity(m int) int { return pl.partitions * (pl.dcPassByColumn[m] + 1) }

// zoneCapacity returns the maximum number of grid cells that zone z may hold in columns 0 to m.
func (pl *planner) zoneCapacity(m, z int) int {
	return pl.partitions * (pl.zonePassByDC[pl.zoneDC[z]][pl.dcPassByColumn[m]] + 1)
}

// slotPools assigns each node to a pool of nodes that may exchange slots in columns 0 to m. A zone
// or datacenter whose weight would earn it more slots than its capacity forms its own pool. All
// other nodes are in pool 0.
func (pl *planner) slotPools(m int, total []int) (pool []int) {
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

// slotPriority returns the reciprocal of the Sainte-Laguë quotient of a node that holds the given
// number of slots. The node with the lowest value gets the next slot.
func (pl *planner) slotPriority(node, slots int) float64 {
	return float64(2*slots+1) / float64(pl.members[node].Weight)
}
