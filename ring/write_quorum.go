package ring

import "slices"

// HoldsWriteQuorum reports whether a set of nodes contains a write quorum of partition p's current
// owners. in(id) reports whether a node is in the set. If the set contains no quorum, every write
// acknowledged at q.W is stored on an owner outside that set.
func (e *Epoch) HoldsWriteQuorum(p int, q Quorums, in func(NodeID) bool) bool {
	hasQuorum := func(d ownerRequirement) bool {
		return countMatching(d.owners, in) >= clampQuorum(len(d.owners), d.numRequired)
	}
	reqs := e.basePlacement(q.N).quorumRequirements(e.basePartition(p), q.W)
	if q.W == EachQuorum {
		return !slices.ContainsFunc(reqs, func(d ownerRequirement) bool { return !hasQuorum(d) })
	}
	return slices.ContainsFunc(reqs, hasQuorum)
}

func countMatching(ids []NodeID, match func(NodeID) bool) (n int) {
	for _, id := range ids {
		if match(id) {
			n++
		}
	}
	return n
}

// SmallestQuorum returns the fewest nodes that can satisfy a consistency level in a replication group.
func (e *Epoch) SmallestQuorum(group, level int) int {
	placed := e.basePlacement(group)
	smallest := placed.minQuorum(0, level)
	for p := 1; p < e.Base.Partitions() && IsPerDatacenter(level); p++ {
		smallest = min(smallest, placed.minQuorum(p, level))
	}
	return smallest
}
