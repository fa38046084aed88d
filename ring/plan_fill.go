package ring

// assignOpenCells gives position m of the owner lists to nodes that are below their quota. A node's
// quota is the number of lists in which it should hold that position. The nodes take one partition
// at a time, round-robin, so that no node is left with only the partitions that are hard to fill. A
// node can take only a position that is empty or whose holder is above quota. Some nodes may
// therefore remain below quota.
func (pl *planner) assignOpenCells(m int) {
	open := pl.groupByNewOwnerCount(pl.reassignableRows(m))
	lost := pl.formerRowsByNode()
	pending := pl.nodesBelowQuota(m)
	for pass := uint64(0); len(pending) > 0; pass++ {
		unsatisfied := pending[:0]
		for _, node := range pending {
			p, ok := pl.findOpenRow(m, node, lost[node], open, pass)
			if !ok {
				continue
			}
			pl.setCell(p, m, node)
			if *pl.unmetQuotaAt(m, node) > 0 {
				unsatisfied = append(unsatisfied, node)
			}
		}
		pending = unsatisfied
	}
}

// isReassignable reports whether position m of partition p's owner list is open to another node.
// The position is open if it is empty, or if the node there holds position m in too many partitions.
func (pl *planner) isReassignable(p, m int) bool {
	node := pl.row(p)[m]
	return node == emptyCell || *pl.unmetQuotaAt(m, node) < 0
}

// reassignableRows returns the partitions in whose owner list another node may take position m.
func (pl *planner) reassignableRows(m int) []int {
	var open []int
	for p := range pl.partitions {
		if pl.isReassignable(p, m) {
			open = append(open, p)
		}
	}
	return open
}

// nodesBelowQuota returns the nodes that hold position m in fewer owner lists than a balanced
// layout requires.
func (pl *planner) nodesBelowQuota(m int) []int {
	var pending []int
	for node := range pl.members {
		if *pl.unmetQuotaAt(m, node) > 0 {
			pending = append(pending, node)
		}
	}
	return pending
}

// formerRowsByNode returns, for each node, the partitions that the node owned in the previous
// layout and has since lost. Giving such a partition back to the node moves the least data.
func (pl *planner) formerRowsByNode() [][]int {
	lost := make([][]int, len(pl.members))
	for i, node := range pl.previousCells {
		if p := i / pl.replicas; node != emptyCell && !pl.rowContains(p, node) {
			lost[node] = append(lost[node], p)
		}
	}
	return lost
}

// rowContains reports whether node is in partition p's owner list.
func (pl *planner) rowContains(p, node int) bool {
	for _, other := range pl.row(p) {
		if other == node {
			return true
		}
	}
	return false
}

// groupByNewOwnerCount groups the partitions in rows by how many new owners they have. A new owner
// is one that must stream the partition. Filling the groups in order gives every partition one new
// owner before any partition gets a second. Each partition thus keeps a quorum of owners that
// already have its data, where possible.
func (pl *planner) groupByNewOwnerCount(rows []int) [][]int {
	groups := make([][]int, pl.replicas+1)
	for _, p := range rows {
		n := 0
		for _, node := range pl.row(p) {
			if node != emptyCell && pl.previousColumn(p, node) == pl.replicas {
				n++
			}
		}
		groups[n] = append(groups[n], p)
	}
	return groups
}

// findOpenRow returns a partition in whose owner list node can take position m. There are two sets
// of candidates. The lost slice is tried first, and lists the partitions that node owned in the
// previous layout but no longer does. The open slice holds all candidates, grouped so that
// partitions with the fewest new owners come first. pass seeds the choice within a group.
func (pl *planner) findOpenRow(m, node int, lost []int, open [][]int, pass uint64) (p int, ok bool) {
	for _, p := range lost {
		if pl.isReassignable(p, m) && pl.canPlace(p, m, node) {
			return p, true
		}
	}
	for i := range open {
		if p, ok := pl.probeOpenRows(m, node, &open[i], pass); ok {
			return p, true
		}
	}
	return 0, false
}

// probeOpenRows searches the partitions in *open for one in whose owner list node can take position
// m. The search starts at a pseudorandom index. Each node thus shares partitions with many others,
// and the load of a failed node is spread widely. Partitions whose position m is no longer
// available to any node are removed from *open along the way.
func (pl *planner) probeOpenRows(m, node int, open *[]int, pass uint64) (p int, ok bool) {
	rows := *open
	if len(rows) == 0 {
		return 0, false
	}
	i := int(hashInts(uint64(m), uint64(node), pass) % uint64(len(rows)))
	for tried := 0; tried < len(rows); {
		if i >= len(rows) {
			i = 0
		}
		p := rows[i]
		switch {
		case !pl.isReassignable(p, m):
			rows[i] = rows[len(rows)-1]
			rows = rows[:len(rows)-1]
			*open = rows
		case pl.canPlace(p, m, node):
			return p, true
		default:
			i++
			tried++
		}
	}
	return 0, false
}

// hashInts returns a deterministic hash of its arguments.
func hashInts(numbers ...uint64) uint64 {
	var h uint64
	for _, n := range numbers {
		h = fmix64(h + n + 0x9e3779b97f4a7c15)
	}
	return h
}

// clearOverQuotaCells handles nodes that hold position m in more owner lists than a balanced layout
// allows. It empties the position in the excess lists. These are the positions that assignOpenCells
// could not give directly to other nodes.
func (pl *planner) clearOverQuotaCells(m int) {
	for p := range pl.partitions {
		if node := pl.row(p)[m]; node != emptyCell && *pl.unmetQuotaAt(m, node) < 0 {
			pl.setCell(p, m, emptyCell)
		}
	}
}

// fillColumn assigns a node to position m of every owner list, which is column m of the grid. It
// tries direct assignments first, and then swaps between partitions.
//
// A node's quota is the number of lists in which it should hold a position. Any shortfall at
// position m-1 is added to the quota for m, so the quotas may exceed the number of free positions.
func (pl *planner) fillColumn(m int) {
	pl.reorderRows(m)
	pl.assignOpenCells(m)
	pl.clearOverQuotaCells(m)
	holes := pl.reassignableRows(m)
	for _, node := range pl.nodesBelowQuota(m) {
		for placed := true; placed && len(holes) > 0 && *pl.unmetQuotaAt(m, node) > 0; {
			if holes, placed = pl.placeBySwap(m, node, holes); !placed {
				holes, placed = pl.placeByAugmenting(m, node, holes)
			}
		}
	}
	pl.fillRemainingEmptyCells(m)
}

// fillRemainingEmptyCells assigns position m in the owner lists where it is still empty, even if that
// unbalances the layout. Among the nodes that the placement constraints allow, it picks the one
// furthest below its target number of partitions (its quota). If no node is allowed, it makes room
// by removing conflicting nodes from later positions. Finally, it adjusts each node's quota for
// position m+1 to compensate for any surplus or shortfall at m.
func (pl *planner) fillRemainingEmptyCells(m int) {
	for p := range pl.partitions {
		if pl.row(p)[m] != emptyCell {
			continue
		}
		best := emptyCell
		for _, fits := range []func(p, m, node int) bool{pl.canPlace, pl.canPlaceAfterPrefix} {
			for node := range pl.members {
				if fits(p, m, node) && (best == emptyCell || pl.quotaDeficit(m, node) > pl.quotaDeficit(m, best)) {
					best = node
				}
			}
			if best != emptyCell {
				break
			}
		}
		pl.forceSetCell(p, m, best)
	}
	if m+1 == pl.replicas {
		return
	}
	for node := range pl.members {
		carryOver := pl.unmetQuotaAt(m, node)
		*pl.unmetQuotaAt(m+1, node) += *carryOver
		*carryOver = 0
	}
}

// quotaDeficit returns the number of additional owner lists in which node needs position m or m+1
// for the layout to be balanced. It is negative if node holds these positions too often.
func (pl *planner) quotaDeficit(m, node int) int {
	n := *pl.unmetQuotaAt(m, node)
	if m+1 < pl.replicas {
		n += *pl.unmetQuotaAt(m+1, node)
	}
	return n
}
