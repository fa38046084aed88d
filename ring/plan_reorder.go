package ring

// reorderRows brings column m closer to its quotas by moving nodes within rows. Such a move is
// cheap, because the node already owns the partition at the higher replication factors. Only owners
// that are above their quota move or leave. It tries three kinds of move, best first: trySwapInRow,
// tryMoveOwnerBack and tryMoveOwnerForward.
func (pl *planner) reorderRows(m int) {
	if !pl.hasPrevious {
		return
	}
	pending := pl.nodesBelowQuota(m)
	demote := func(p, m, x int) bool { return pl.tryMoveOwnerBack(p, m, x, pending) }
	for _, move := range []func(p, m, x int) bool{pl.trySwapInRow, demote, pl.tryMoveOwnerForward} {
		for p := range pl.partitions {
			for x := m + 1; x < pl.replicas && pl.isReassignable(p, m); x++ {
				if move(p, m, x) {
					break
				}
			}
		}
	}
}

// aboveQuota reports whether node has more cells in column m than its quota.
func (pl *planner) aboveQuota(m, node int) bool {
	return node != emptyCell && *pl.unmetQuotaAt(m, node) < 0
}

// belowQuota reports whether node has fewer cells in column m than its quota.
func (pl *planner) belowQuota(m, node int) bool {
	return node != emptyCell && *pl.unmetQuotaAt(m, node) > 0
}

// trySwapInRow swaps columns m and x of row p if the quotas call for it, and reports whether it
// did.
func (pl *planner) trySwapInRow(p, m, x int) bool {
	first, later := pl.row(p)[m], pl.row(p)[x]
	if !pl.belowQuota(m, later) || !pl.aboveQuota(x, later) || !pl.belowQuota(x, first) {
		return false
	}
	return pl.trySetCellPair(p, m, later, x, first)
}

// tryMoveOwnerBack moves the owner of column m back to column x, whose owner leaves the row, and
// gives column m to a node from pending. It reports whether it made the move.
func (pl *planner) tryMoveOwnerBack(p, m, x int, pending []int) bool {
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

// tryMoveOwnerForward moves the owner of column x forward to column m and leaves column x empty. It
// reports whether it made the move.
func (pl *planner) tryMoveOwnerForward(p, m, x int) bool {
	later := pl.row(p)[x]
	return pl.belowQuota(m, later) && pl.aboveQuota(x, later) && pl.trySetCellPair(p, m, later, x, emptyCell)
}

// trySetCellPair puts nodes a and b into columns x and y of row p if both satisfy the placement
// constraints there, and reports whether it placed them.
func (pl *planner) trySetCellPair(p, x, a, y, b int) bool {
	row := pl.row(p)
	oldX, oldY := row[x], row[y]
	row[x], row[y] = a, b
	fits := pl.fits(p, x, a) && pl.fits(p, y, b)
	row[x], row[y] = oldX, oldY
	if fits {
		pl.setCell(p, x, a)
		pl.setCell(p, y, b)
	}
	return fits
}
