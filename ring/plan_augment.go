package ring

import "slices"

// placeByAugmenting puts node into an empty cell (hole) of grid column m when placeBySwap cannot.
// It finds the shortest augmenting path by breadth-first search: node takes the cell of a second
// node, which takes the cell of a third, and so on until a node fits an empty cell. This is needed
// only if rows contain several nodes from one zone or datacenter. It returns the rows that still
// have holes, and reports whether it placed the node.
func (pl *planner) placeByAugmenting(m, node int, holes []int) ([]int, bool) {
	steps := make([]pathStep, len(pl.members))
	for i := range steps {
		steps[i].row = emptyCell
	}
	rows := make([][]int, len(pl.zoneSize))
	for queue := []int{node}; len(queue) > 0; queue = queue[1:] {
		next := queue[0]
		for i, p := range holes {
			if pl.fitsPrefix(p, m, next) {
				pl.applyPath(m, node, next, p, steps)
				holes[i] = holes[len(holes)-1]
				return holes[:len(holes)-1], true
			}
		}
		z := pl.memberZone[next]
		if rows[z] == nil {
			rows[z] = pl.rowsOwnedByOthers(m, node)
		}
		queue, rows[z] = pl.expandSearch(m, queue, rows[z], steps)
	}
	return holes, false
}

// rowsOwnedByOthers returns the rows in which column m holds a node other than the given one.
func (pl *planner) rowsOwnedByOthers(m, node int) []int {
	rows := make([]int, 0, pl.partitions)
	for p := range pl.partitions {
		if owner := pl.row(p)[m]; owner != emptyCell && owner != node {
			rows = append(rows, p)
		}
	}
	return rows
}

// expandSearch appends to queue each unvisited node that queue[0] can displace from column m of one
// of the rows. It also returns the rows that queue[0] could not enter because it is already in
// them. Other nodes of the same zone may still be able to enter those rows.
func (pl *planner) expandSearch(m int, queue, rows []int, steps []pathStep) (newQueue, remaining []int) {
	next := queue[0]
	remaining = rows[:0]
	for _, p := range rows {
		switch owner := pl.row(p)[m]; {
		case steps[owner].row != emptyCell:
		case pl.fitsPrefix(p, m, next):
			steps[owner] = pathStep{row: p, replacement: next}
			queue = append(queue, owner)
		case slices.Contains(pl.row(p)[:m], next):
			remaining = append(remaining, p)
		}
	}
	return queue, remaining
}

// pathStep records, for a node on an augmenting path, the row in which it gives up its cell and the
// node that takes the cell.
type pathStep struct{ row, replacement int }

// applyPath applies an augmenting path from node to last. It moves last into row p, and each
// earlier node into the cell that the following one vacates.
func (pl *planner) applyPath(m, node, last, p int, steps []pathStep) {
	pl.forceSetCell(p, m, last)
	for last != node {
		s := steps[last]
		pl.forceSetCell(s.row, m, s.replacement)
		last = s.replacement
	}
}

// fitsPrefix reports whether node can take column m of row p without conflicting with an earlier
// column. Unlike fits, it ignores the columns after m.
func (pl *planner) fitsPrefix(p, m, node int) bool {
	for x, other := range pl.row(p)[:m] {
		if pl.conflicts(m, node, x, other) {
			return false
		}
	}
	return true
}

// forceSetCell puts node in column m of row p and removes conflicting nodes from later columns.
func (pl *planner) forceSetCell(p, m, node int) {
	var after [MaxReplicas]int
	row := after[:pl.replicas]
	copy(row, pl.row(p))
	row[m] = node
	pl.clearConflicts(row, m)
	pl.setRow(p, row)
}
