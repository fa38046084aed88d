package ring

import "math/bits"

// maxSwapWork bounds the planning time. One call to placeBySwap evaluates at most
// maxSwapWork/partitions swaps. A larger ring needs more calls but each call does less work, so
// planning stays within seconds at any size.
const maxSwapWork = 1 << 20

// placeBySwap puts node at position m of an owner list in which that position is empty. holes lists
// the partitions that have such a list. It returns the remaining holes and reports whether it
// placed node.
//
// If node conflicts with other owners in the list, for example by sharing their zone, placeBySwap
// exchanges those owners with the owners of a second partition. It uses the exchange that moves the
// least data among those it tries. Exchanged nodes keep their list positions, so the balance is
// unaffected. Conflicting nodes after position m are removed, and fillColumn replaces them later.
func (pl *planner) placeBySwap(m, node int, holes []int) ([]int, bool) {
	budget := maxSwapWork / pl.partitions
	candidates := pl.swapCandidates(m, node, budget)
	var best *rowSwap
	filledIndex := 0
	start := int(hashInts(uint64(m), uint64(node), uint64(len(holes))) % uint64(len(holes)))
	for i := 0; i < len(holes) && budget > 0; i++ {
		idx := (start + i) % len(holes)
		p := holes[idx]
		// The first iteration (j == -1) has q == p, which tries to place the node without a swap.
		for j := -1; j < len(candidates) && budget > 0; j++ {
			q := p
			if j >= 0 {
				q = candidates[j]
			}
			if t, ok := pl.planSwap(p, q, m, node); ok && (best == nil || t.cost < best.cost) {
				best, filledIndex = &t, idx
			}
			if budget--; best != nil && best.cost <= 0 {
				budget = 0
			}
		}
	}
	if best == nil {
		return holes, false
	}
	pl.applySwap(best)
	holes[filledIndex] = holes[len(holes)-1]
	return holes[:len(holes)-1], true
}

// swapCandidates returns partitions with which placeBySwap can exchange owners to make room for
// node at position m. limit is the maximum number of results. A partition qualifies if both
// conditions hold for its owner list. First, node could take position m without conflicting with an
// earlier owner. Second, the placement constraints distinguish node from the owner now at m (see
// interchangeable); otherwise an exchange could not resolve the conflict.
func (pl *planner) swapCandidates(m, node, limit int) []int {
	var rows []int
	start := int(hashInts(uint64(m), uint64(node)) % uint64(pl.partitions))
	for i := 0; i < pl.partitions && len(rows) < limit; i++ {
		q := (start + i) % pl.partitions
		owner := pl.row(q)[m]
		if !pl.nodesInterchangeable(m, node, owner) && pl.canPlaceAfterPrefix(q, m, node) {
			rows = append(rows, q)
		}
	}
	return rows
}

// rowSwap is a proposed exchange of nodes between partitions p and q. rowP and rowQ are the
// resulting owner lists, and cost is the increase in data movement (see rowCost).
type rowSwap struct {
	p, q int
	rowP [MaxReplicas]int
	rowQ [MaxReplicas]int
	cost int
}

// planSwap computes a swap that lets node fill the empty position m of partition p's owner list. If
// node conflicts with the owner at an earlier position, partitions p and q exchange their owners at
// that position. An exchange can cause new conflicts, which are resolved in the same way. planSwap
// fails if this chain returns to position m or to a position that was already exchanged. If p == q,
// node must fit without an exchange.
//
// planSwap always succeeds if owner lists may contain each zone only once and q's list has no node
// from node's zone. The exchanges then form the alternating path in the proof of König's edge
// coloring theorem (see planner). In a ring with one zone, it always succeeds if q's list does not
// contain node.
func (pl *planner) planSwap(p, q, m, node int) (t rowSwap, ok bool) {
	t.p, t.q = p, q
	a, b := t.rowP[:pl.replicas], t.rowQ[:pl.replicas]
	copy(a, pl.row(p))
	copy(b, pl.row(q))
	a[m] = node
	moved := uint(1) << m
	for todo := moved; todo != 0; {
		x := bits.TrailingZeros(todo)
		todo &^= 1 << x
		for y := range m + 1 {
			if y == x || !pl.placementsConflict(x, a[x], y, a[y]) &&
				(x == m || !pl.placementsConflict(x, b[x], y, b[y])) {
				continue
			}
			if p == q || moved>>y&1 != 0 {
				return rowSwap{}, false
			}
			a[y], b[y] = b[y], a[y]
			moved |= 1 << y
			todo |= 1 << y
		}
	}
	pl.clearConflicts(a, m)
	t.cost = pl.rowCost(p, a) - pl.rowCost(p, pl.row(p))
	if p != q {
		pl.clearConflicts(b, m)
		t.cost += pl.rowCost(q, b) - pl.rowCost(q, pl.row(q))
	}
	return t, true
}

// clearConflicts empties each position after m in the owner list row if its node conflicts with a
// node at positions 0 to m.
func (pl *planner) clearConflicts(row []int, m int) {
	for y := m + 1; y < len(row); y++ {
		for x := range m + 1 {
			if pl.placementsConflict(x, row[x], y, row[y]) {
				row[y] = emptyCell
			}
		}
	}
}

// applySwap replaces the owner lists of partitions t.p and t.q with the lists that t proposes.
func (pl *planner) applySwap(t *rowSwap) {
	pl.setRow(t.p, t.rowP[:pl.replicas])
	if t.p != t.q {
		pl.setRow(t.q, t.rowQ[:pl.replicas])
	}
}

// setRow replaces the owner list of partition p with row.
func (pl *planner) setRow(p int, row []int) {
	for m, node := range row {
		pl.setCell(p, m, node)
	}
}
