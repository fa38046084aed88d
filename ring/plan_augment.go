package ring

import "slices"

// placeByAugmenting gives node position m in one more partition's owner list. holes lists the
// partitions in which that position is empty. The method is the fallback for placeBySwap, and is
// needed only if owner lists contain several nodes from one zone or datacenter.
//
// It finds the shortest augmenting path by breadth-first search: node takes the place of a second
// node in some list, the second node takes the place of a third, and so on until a node fits an
// empty position. It returns the remaining holes and reports whether it placed node.
func (pl *planner) placeByAugmenting(m, node int, holes []int) ([]int, bool) {
	steps := make([]augmentingStep, len(pl.members))
	for i := range steps {
		steps[i].row = emptyCell
	}
	rows := make([][]int, len(pl.zoneSize)) // for each zone, the partitions that its nodes have yet to try
	for queue := []int{node}; len(queue) > 0; queue = queue[1:] {
		next := queue[0]
		for i, p := range holes {
			if pl.canPlaceAfterPrefix(p, m, next) {
				pl.applyAugmentingPath(m, node, next, p, steps)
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

// rowsOwnedByOthers returns the partitions whose owner at position m is assigned and is not node.
func (pl *planner) rowsOwnedByOthers(m, node int) []int {
	rows := make([]int, 0, pl.partitions)
	for p := range pl.partitions {
		if owner := pl.row(p)[m]; owner != emptyCell && owner != node {
			rows = append(rows, p)
		}
	}
	return rows
}

// expandSearch performs one step of the breadth-first search in placeByAugmenting. For each
// partition in rows, it checks whether node queue[0] can replace the owner at position m. If so,
// and that owner has not been visited, it appends the owner to queue and records the step in steps.
//
// remaining lists the partitions that were ruled out because queue[0] is already among their
// earlier owners. Another node of the same zone may still fit there.
func (pl *planner) expandSearch(m int, queue, rows []int, steps []augmentingStep) (newQueue, remaining []int) {
	next := queue[0]
	remaining = rows[:0]
	for _, p := range rows {
		switch owner := pl.row(p)[m]; {
		case steps[owner].row != emptyCell:
		case pl.canPlaceAfterPrefix(p, m, next):
			steps[owner] = augmentingStep{row: p, replacement: next}
			queue = append(queue, owner)
		case slices.Contains(pl.row(p)[:m], next):
			remaining = append(remaining, p)
		}
	}
	return queue, remaining
}

// augmentingStep is one link in the chain of replacements that placeByAugmenting searches for. row is the
// partition in which a node loses its position, and replacement is the node that takes it.
type augmentingStep struct{ row, replacement int }

// applyAugmentingPath applies the chain of replacements that placeByAugmenting found, all at position m of
// the owner lists. For example, in the chain A, B, C, node A replaces B in one list, B replaces C
// in another, and C fills the empty position in partition p's list. The node argument is then A,
// and last is C. steps[n] records where node n is replaced, and by which node.
func (pl *planner) applyAugmentingPath(m, node, last, p int, steps []augmentingStep) {
	pl.forceSetCell(p, m, last)
	for last != node {
		s := steps[last]
		pl.forceSetCell(s.row, m, s.replacement)
		last = s.replacement
	}
}

// canPlaceAfterPrefix reports whether node can take position m of partition p's owner list without
// conflicting with a node at an earlier position. Unlike fits, it ignores later positions.
func (pl *planner) canPlaceAfterPrefix(p, m, node int) bool {
	for x, other := range pl.row(p)[:m] {
		if pl.placementsConflict(m, node, x, other) {
			return false
		}
	}
	return true
}

// forceSetCell puts node at position m of partition p's owner list, and removes conflicting nodes
// from later positions.
func (pl *planner) forceSetCell(p, m, node int) {
	var after [MaxReplicas]int
	row := after[:pl.replicas]
	copy(row, pl.row(p))
	row[m] = node
	pl.clearConflicts(row, m)
	pl.setRow(p, row)
}
