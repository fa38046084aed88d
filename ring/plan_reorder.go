package ring

// reorderRows improves the balance at position m by moving nodes within their owner lists (rows).
// Each node should hold each position in a target number of lists, its quota. A node gives up a
// position only if it is above that quota. Moving a node within a list is cheap, because the node
// already owns the partition at the higher replication factors. reorderRows tries three kinds of
// move, best first: trySwapInRow, tryDemoteOwner and tryPromoteOwner.
func (pl *planner) reorderRows(m int) {
	if !pl.hasPrevious {
		return
	}
	pending := pl.nodesBelowQuota(m)
	demote := func(p, m, x int) bool { return pl.tryDemoteOwner(p, m, x, pending) }
	for _, move := range []func(p, m, x int) bool{pl.trySwapInRow, demote, pl.tryPromoteOwner} {
		for p := range pl.partitions {
			for x := m + 1; x < pl.replicas && pl.isReassignable(p, m); x++ {
				if move(p, m, x) {
					break
				}
			}
		}
	}
}

// aboveQuota reports whether node holds position m in more owner lists than a balanced layout
// allows.
func (pl *planner) aboveQuota(m, node int) bool {
	return node != emptyCell && *pl.unmetQuotaAt(m, node) < 0
}

// belowQuota reports whether node holds position m in fewer owner lists than a balanced layout
// requires.
func (pl *planner) belowQuota(m, node int) bool {
	return node != emptyCell && *pl.unmetQuotaAt(m, node) > 0
}

// trySwapInRow swaps the nodes at positions m and x of partition p's owner list if that improves
// the balance: each node must hold its new position in too few lists. It reports whether it swapped
// them.
func (pl *planner) trySwapInRow(p, m, x int) bool {
	first, later := pl.row(p)[m], pl.row(p)[x]
	if !pl.belowQuota(m, later) || !pl.aboveQuota(x, later) || !pl.belowQuota(x, first) {
		return false
	}
	return pl.trySetCellPair(p, m, later, x, first)
}

// tryDemoteOwner moves the node at position m of partition p's owner list to the later position x.
// The node that was at x leaves the list. pending lists the nodes that need position m in more
// lists, and one of them takes the vacated position. tryDemoteOwner reports whether it made the
// move.
func (pl *planner) tryDemoteOwner(p, m, x int, pending []int) bool {
	first, later := pl.row(p)[m], pl.row(p)[x]
	if !pl.belowQuota(x, first) || !pl.aboveQuota(x, later) {
		return false
	}
	for _, node := range pending {
		if pl.belowQuota(m, node) && !pl.rowContains(p, node) && pl.trySetCellPair(p, m, node, x, first) {
			return true
		}
	}
	return false
}

// tryPromoteOwner moves the node at position x of partition p's owner list to the earlier
// position m, and leaves x empty. It reports whether it made the move.
func (pl *planner) tryPromoteOwner(p, m, x int) bool {
	later := pl.row(p)[x]
	return pl.belowQuota(m, later) && pl.aboveQuota(x, later) && pl.trySetCellPair(p, m, later, x, emptyCell)
}

// trySetCellPair puts node a at position x and node b at position y of partition p's owner list. If
// that would violate the placement constraints, it changes nothing and returns false.
func (pl *planner) trySetCellPair(p, x, a, y, b int) bool {
	row := pl.row(p)
	oldX, oldY := row[x], row[y]
	row[x], row[y] = a, b
	fits := pl.canPlace(p, x, a) && pl.canPlace(p, y, b)
	row[x], row[y] = oldX, oldY
	if fits {
		pl.setCell(p, x, a)
		pl.setCell(p, y, b)
	}
	return fits
}
