package ring

import "slices"

// buildPreference computes the first size nodes of partition p's preference list.
func (l *Layout) buildPreference(p, size int) []NodeID {
	w := newPreferenceWalker(l, size)
	w.walk(p, len(l.members), func() bool { return len(w.list) < size })
	return l.nodeIDs(w.list[:size])
}

// nodeIDs converts indexes into l.members to node IDs.
func (l *Layout) nodeIDs(members []uint16) []NodeID {
	ids := make([]NodeID, len(members))
	for i, m := range members {
		ids[i] = l.members[m].ID
	}
	return ids
}

// firstNodesPerDC returns the first quota[d] nodes of each datacenter d in partition p's
// preference list. Each datacenter must have at least that many nodes. numListed is the number of
// members that appear in some owner list; the ring walk stops once it has visited them all.
func (l *Layout) firstNodesPerDC(p int, quota []int, numListed int) []uint16 {
	w := newPreferenceWalker(l, l.replicas)
	w.quotaPerDC = quota
	w.walk(p, numListed, w.belowQuota)
	remaining := slices.Clone(quota)
	return slices.DeleteFunc(w.list, func(m uint16) bool {
		d := l.zoneDC[l.memberZone[m]]
		remaining[d]--
		return remaining[d] < 0
	})
}

// preferenceWalker builds a preference list by walking the ring clockwise. It arranges the nodes
// that it visits in round-robin passes. In each pass, every datacenter with an unused node supplies
// one node. Each datacenter rotates through its zones in the same way. If a visited node's
// datacenter or zone has already supplied a node in the current pass, the node is deferred to a
// later pass.
type preferenceWalker struct {
	layout          *Layout
	visited         []bool           // whether the walk has reached each member, by member index
	zoneCounts      []int            // number of nodes in the preference list so far, by zone index
	dcCounts        []int            // number of nodes in the preference list so far, by datacenter index
	zonePasses      []roundRobinPass // current round-robin pass over the zones of each datacenter
	dcPass          roundRobinPass   // current round-robin pass over the datacenters
	deferredMembers []uint16         // visited members that are waiting for a later pass
	list            []uint16         // the preference list so far, as member indexes
	// quotaPerDC[d] is the number of nodes that the caller needs from datacenter d. If quotaPerDC
	// is not nil, the walker does not alternate between datacenters. This does not affect the order
	// of the nodes within each datacenter.
	quotaPerDC []int
}

func newPreferenceWalker(l *Layout, size int) *preferenceWalker {
	return &preferenceWalker{
		layout:     l,
		visited:    make([]bool, len(l.members)),
		zoneCounts: make([]int, len(l.zoneSize)),
		dcCounts:   make([]int, len(l.dcSize)),
		zonePasses: make([]roundRobinPass, len(l.dcSize)),
		list:       make([]uint16, 0, max(size, l.replicas)),
	}
}

// walk adds the owners of partition p to the list, and then visits the owners of the following
// partitions. It stops when needMore returns false or all members have been visited. numListed is
// the number of members that appear in some owner list.
func (w *preferenceWalker) walk(p, numListed int, needMore func() bool) {
	l := w.layout
	for _, m := range l.ownerIndexes(p) {
		w.visited[m] = true
		w.add(m)
	}
	w.resetPasses()
	for i, numVisited := 1, l.replicas; i < len(l.preferenceCache) && numVisited < numListed && needMore(); i++ {
		for _, m := range l.ownerIndexes((p + i) % len(l.preferenceCache)) {
			if !w.visited[m] {
				numVisited++
				w.visit(m)
			}
		}
	}
	// Members that own no partition come last, in ID order.
	for m := 0; m < len(l.members) && needMore(); m++ {
		w.visit(uint16(m))
	}
}

// resetPasses works out which zones and datacenters are next in the round-robin order, from the
// number of nodes that each has in the list. This works even if the owners at the start of the list
// are not in round-robin order.
func (w *preferenceWalker) resetPasses() {
	for d, zones := range w.layout.dcZones {
		w.zonePasses[d] = nextPass(zones, w.zoneCounts, w.layout.zoneSize)
	}
	w.dcPass = nextPass(w.layout.allDCs, w.dcCounts, w.layout.dcSize)
}

// visit adds member m to w.deferredMembers, and then moves every eligible node (see isEligible) from
// w.deferredMembers to the preference list. It does nothing if m was already visited.
func (w *preferenceWalker) visit(m uint16) {
	if w.visited[m] {
		return
	}
	w.visited[m] = true
	w.deferredMembers = append(w.deferredMembers, m)
	for i := slices.IndexFunc(w.deferredMembers, w.isEligible); i >= 0; i = slices.IndexFunc(
		w.deferredMembers, w.isEligible,
	) {
		w.add(w.deferredMembers[i])
		w.deferredMembers = slices.Delete(w.deferredMembers, i, i+1)
	}
}

// isEligible reports whether member m can be added to the preference list now. That requires that
// neither its datacenter nor its zone has supplied a node in the current round-robin pass.
func (w *preferenceWalker) isEligible(m uint16) bool {
	z := w.layout.memberZone[m]
	d := w.layout.zoneDC[z]
	return (w.quotaPerDC != nil || w.dcCounts[d] == w.dcPass.startCount) &&
		w.zoneCounts[z] == w.zonePasses[d].startCount
}

// belowQuota reports whether the preference list still needs more nodes from some datacenter.
func (w *preferenceWalker) belowQuota() bool {
	for d, n := range w.quotaPerDC {
		if w.dcCounts[d] < n {
			return true
		}
	}
	return false
}

// add appends member m to the list, and starts the next round-robin pass over zones or datacenters
// if m completes the current one.
func (w *preferenceWalker) add(m uint16) {
	z := w.layout.memberZone[m]
	d := w.layout.zoneDC[z]
	w.zoneCounts[z]++
	w.dcCounts[d]++
	w.list = append(w.list, m)
	if w.zonePasses[d].remainingGroups--; w.zonePasses[d].remainingGroups == 0 {
		w.zonePasses[d] = nextPass(w.layout.dcZones[d], w.zoneCounts, w.layout.zoneSize)
	}
	if w.dcPass.remainingGroups--; w.dcPass.remainingGroups == 0 {
		w.dcPass = nextPass(w.layout.allDCs, w.dcCounts, w.layout.dcSize)
	}
}

// roundRobinPass is one round-robin pass over groups of nodes (datacenters or zones). Groups
// without unused nodes are skipped. Among the rest, the groups with the fewest nodes in the
// preference list take part and supply one node each. startCount is the number of nodes that each
// participant had in the list when the pass began. remainingGroups is the number of participants
// that have yet to supply a node.
type roundRobinPass struct{ startCount, remainingGroups int }

// nextPass returns the next round-robin pass over groups, which are datacenter or zone indexes.
// Group g has sizes[g] nodes, of which used[g] are already in the preference list.
func nextPass(groups, used, sizes []int) (r roundRobinPass) {
	for _, g := range groups {
		switch {
		case used[g] == sizes[g]:
		case r.remainingGroups == 0 || used[g] < r.startCount:
			r = roundRobinPass{used[g], 1}
		case used[g] == r.startCount:
			r.remainingGroups++
		}
	}
	return r
}
