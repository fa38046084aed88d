package ring

import "container/heap"

// nodeQuotasPerColumn returns how often each node should appear at each position (column) of the
// owner lists. The result is indexed by column*len(members)+node.
//
// Each column has one slot per partition. The slots are distributed like parliamentary seats, by
// the Sainte-Laguë method: each slot goes to the node that has the fewest slots relative to its
// weight. The method is proportional, is unbiased between large and small nodes, and never revokes
// a slot when the total grows. No node gets more slots than there are partitions, and no datacenter
// or zone exceeds its capacity. Ties go to a node that owned more in the previous layout, and then
// to the lower ID.
func (pl *planner) nodeQuotasPerColumn() []int {
	quota := make([]int, pl.replicas*len(pl.members))
	slots := slotHeap{weight: make([]uint64, len(pl.members)), assignedSlots: make([]int, len(pl.members)),
		previousSlots: make([]int, len(pl.members))}
	for i, m := range pl.members {
		slots.weight[i] = uint64(m.Weight)
	}
	zoneSlots, dcSlots := make([]int, len(pl.zoneSize)), make([]int, len(pl.dcSize))
	for m := range pl.replicas {
		row := quota[m*len(pl.members) : (m+1)*len(pl.members)]
		for i := range pl.members {
			slots.previousSlots[i] += pl.initialColumnCounts[m*len(pl.members)+i]
		}
		slots.nodes = slots.nodes[:0]
		for i := range pl.members {
			slots.nodes = append(slots.nodes, i)
		}
		heap.Init(&slots)
		for remaining := pl.partitions; remaining > 0; {
			i := slots.nodes[0]
			z := int(pl.memberZone[i])
			d := pl.zoneDC[z]
			if slots.assignedSlots[i] == pl.partitions || dcSlots[d] == pl.dcCapacity(m) ||
				zoneSlots[z] == pl.zoneCapacity(m, z) {
				heap.Pop(&slots)
				continue
			}
			slots.assignedSlots[i]++
			zoneSlots[z]++
			dcSlots[d]++
			row[i]++
			remaining--
			heap.Fix(&slots, 0)
		}
	}
	return quota
}

// slotHeap is a min-heap of nodes. Its root is the node that should receive the next slot, which is
// one position in one partition's owner list.
type slotHeap struct {
	weight        []uint64 // weight of each node, by member index
	assignedSlots []int    // per node: slots assigned so far, over all owner list positions
	// previousSlots counts each node's slots in the layout from which planning starts, over the
	// positions handled so far. It breaks ties in favor of a node that already has the data.
	previousSlots []int
	nodes         []int // the heap of member indexes
}

func (h *slotHeap) Len() int { return len(h.nodes) }

func (h *slotHeap) Less(x, y int) bool {
	a, b := h.nodes[x], h.nodes[y]
	// Compare (2*slots+1)/weight of the two nodes by cross-multiplying. The products cannot
	// overflow: slot counts are at most MaxPartitions, and weights have 32 bits.
	na, nb := uint64(2*h.assignedSlots[a]+1)*h.weight[b], uint64(2*h.assignedSlots[b]+1)*h.weight[a]
	if na != nb {
		return na < nb
	}
	if keepA, keepB := h.assignedSlots[a] < h.previousSlots[a],
		h.assignedSlots[b] < h.previousSlots[b]; keepA != keepB {
		return keepA
	}
	return a < b
}

func (h *slotHeap) Swap(x, y int) { h.nodes[x], h.nodes[y] = h.nodes[y], h.nodes[x] }

func (h *slotHeap) Push(x any) { h.nodes = append(h.nodes, x.(int)) }

func (h *slotHeap) Pop() any {
	last := h.nodes[len(h.nodes)-1]
	h.nodes = h.nodes[:len(h.nodes)-1]
	return last
}
