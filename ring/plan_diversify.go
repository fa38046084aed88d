package ring

const (
	// diversifyAttempts is the number of swaps that diversifyZonePairs tries per partition.
	diversifyAttempts = 64
	// maxNodeZonePairs limits the number of (node, zone) pairs that diversifyZonePairs tracks. Above
	// the limit, diversifyZonePairs does nothing. Such a ring has so many zones that each zone is
	// already absent from plenty of owner lists, which leaves room for a node that joins the zone.
	maxNodeZonePairs = 1 << 20
)

// diversifyZonePairs prepares the layout for future joins, so that a join moves data only to the
// new node. It shuffles the first typicalReplicas owners between rows (the owner lists of
// partitions) without adding data movement.
//
// Suppose that a new node joins some zone. If a row already has a node from that zone, the new node
// can enter the row only by replacing that node. Two patterns would therefore force other nodes to
// move:
//
//   - A node has almost no rows without that zone, so it cannot hand over partitions to the new
//     node. To avoid this, each node should share rows equally often with every other zone.
//   - A row contains several small zones. For a larger N, the new node's zone must appear in every
//     row, so one of the small zones must leave the row. To avoid this, all rows should have a
//     similar mix of small and large zones.
func (pl *planner) diversifyZonePairs() {
	pairs := len(pl.members) * len(pl.zoneSize)
	if pl.replicas < typicalReplicas || len(pl.zoneSize) == 1 || pairs > maxNodeZonePairs {
		return
	}
	a := newAnnealer(pl, maxAnnealPasses)
	a.nodeZonePairCounts = make([]int, pairs)
	for p := range pl.partitions {
		a.adjustPairCounts(a.row(p), 1)
	}
	for range pl.partitions * diversifyAttempts {
		a.trySwap(a.rng.intN(pl.partitions), a.rng.intN(pl.partitions), a.rng.intN(typicalReplicas))
	}
}

// adjustPairCounts adds the owner list row to nodeZonePairCounts if sign is 1, or removes it if sign is -1.
// It returns the change in the imbalance score that diversifyZonePairs minimizes. The score is a
// sum of squares. It is lowest if every node shares partitions equally often with every zone, and
// all owner lists have a similar mix of small and large zones.
func (a *annealer) adjustPairCounts(row []int, sign int) (delta int) {
	// size sums the node counts of the owners' zones. Each count is scaled so that a zone of
	// average size contributes 4, and no zone contributes more than 16.
	size := 0
	for x, node := range row[:typicalReplicas] {
		size += min(16, (4*a.zoneSize[a.memberZone[node]]*len(a.zoneSize)+len(a.members)/2)/len(a.members))
		for y, other := range row[:typicalReplicas] {
			if x != y {
				n := &a.nodeZonePairCounts[node*len(a.zoneSize)+int(a.memberZone[other])]
				delta += (2**n + sign) * sign
				*n += sign
			}
		}
	}
	return delta + sign*size*size*a.partitions/16
}

// tryUpdatePairCounts updates nodeZonePairCounts for a swap that turns the owner lists p0 and q0 into p1
// and q1. If the swap would increase the imbalance score (see adjustPairCounts), it leaves the
// counts unchanged and returns false.
func (a *annealer) tryUpdatePairCounts(p0, q0, p1, q1 []int) bool {
	if a.adjustPairCounts(p0, -1)+a.adjustPairCounts(q0, -1)+a.adjustPairCounts(p1, 1)+a.adjustPairCounts(q1, 1) <= 0 {
		return true
	}
	a.adjustPairCounts(p1, -1)
	a.adjustPairCounts(q1, -1)
	a.adjustPairCounts(p0, 1)
	a.adjustPairCounts(q0, 1)
	return false
}
