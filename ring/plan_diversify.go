package ring

const (
	// diversifyAttempts is the number of swaps that diversify tries per partition.
	diversifyAttempts = 64
	// maxPairCounts limits the number of (node, zone) pairs that diversify tracks. A ring with more
	// pairs has plenty of rows without any given zone, and needs no diversification.
	maxPairCounts = 1 << 20
)

// diversifyZonePairs shuffles the first typicalReplicas owners between rows, without adding data
// movement, so that a later join needs to move only the new node's share. A new node can enter a
// row that contains its zone only by replacing the node from that zone. Two patterns would
// therefore force other nodes to move:
//
//   - A node has almost no rows without that zone, so it cannot hand over partitions to the new
//     node. To avoid this, each node should share rows equally often with every other zone.
//   - A row contains several small zones. For a larger N, the new node's zone must appear in every
//     row, so one of the small zones must leave the row. To avoid this, all rows should have a
//     similar mix of small and large zones.
func (pl *planner) diversifyZonePairs() {
	pairs := len(pl.members) * len(pl.zoneSize)
	if pl.replicas < typicalReplicas || len(pl.zoneSize) == 1 || pairs > maxPairCounts {
		return
	}
	a := newAnnealer(pl, maxPasses)
	a.pairCounts = make([]int, pairs)
	for p := range pl.partitions {
		a.adjustPairCounts(a.row(p), 1)
	}
	for range pl.partitions * diversifyAttempts {
		a.trySwap(a.rng.intN(pl.partitions), a.rng.intN(pl.partitions), a.rng.intN(typicalReplicas))
	}
}

// adjustPairCounts adds a row to pairCounts if sign is 1, or removes it if sign is -1. It returns
// the change in the imbalance that diversify minimizes, which is a sum of squared pair counts and
// squared zone sizes.
func (a *annealer) adjustPairCounts(row []int, sign int) (delta int) {
	size := 0 // sum of the zone sizes in quarters of the mean, each capped at four times the mean
	for x, node := range row[:typicalReplicas] {
		size += min(16, (4*a.zoneSize[a.memberZone[node]]*len(a.zoneSize)+len(a.members)/2)/len(a.members))
		for y, other := range row[:typicalReplicas] {
			if x != y {
				n := &a.pairCounts[node*len(a.zoneSize)+int(a.memberZone[other])]
				delta += (2**n + sign) * sign
				*n += sign
			}
		}
	}
	return delta + sign*size*size*a.partitions/16
}

// tryUpdatePairCounts replaces rows p0 and q0 with p1 and q1 in pairCounts, unless that would
// increase the imbalance. It reports whether it replaced them.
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
