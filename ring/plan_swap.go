package ring

import "math/bits"

// maxSwapWork, divided by the number of partitions, limits the swaps that are evaluated to place
// one node. The number of placements grows with the number of partitions, so planning stays within
// seconds at any size.
const maxSwapWork = 1 << 20

// placeBySwap puts node into column m of one of the rows in holes, in which that column is empty.
// If necessary, it swaps cells of the same column between that row and another, which preserves
// every node's count in every column. Conflicting cells after column m are emptied, and are
// refilled when fillColumn reaches their column. It applies the cheapest swap that it evaluates,
// returns the rows that still have holes, and reports whether it placed the node.
func (pl *planner) placeBySwap(m, node int, holes []int) ([]int, bool) {
	budget := maxSwapWork / pl.partitions
	candidates := pl.swapCandidates(m, node, budget)
	var best *rowSwap
	filledIndex := 0
	start := int(hashInts(uint64(m), uint64(node), uint64(len(holes))) % uint64(len(holes)))
	for i := 0; i < len(holes) && budget > 0; i++ {
		idx := (start + i) % len(holes)
		p := holes[idx]
		// Try the row with itself first (j == -1), which places the node without a swap.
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

// swapCandidates returns up to limit rows that can be swap partners for placing node in column m.
// In such a row, no earlier column conflicts with node, and the owner of column m is not
// interchangeable with node. Columns 0 to m therefore never contain node itself. They also lack its
// datacenter or zone in the current round-robin pass, unless that pass starts at column m.
func (pl *planner) swapCandidates(m, node, limit int) []int {
	var rows []int
	start := int(hashInts(uint64(m), uint64(node)) % uint64(pl.partitions))
	for i := 0; i < pl.partitions && len(rows) < limit; i++ {
		q := (start + i) % pl.partitions
		owner := pl.row(q)[m]
		if !pl.interchangeable(m, node, owner) && pl.fitsPrefix(q, m, node) {
			rows = append(rows, q)
		}
	}
	return rows
}

// rowSwap holds the proposed contents of rows p and q, and the resulting increase in cost.
type rowSwap struct {
	p, q int
	rowP [MaxReplicas]int
	rowQ [MaxReplicas]int
	cost int
}

// planSwap computes the effect of putting node in the hole at column m of row p. It follows the
// alternating chain from that cell: any cell that conflicts with an incoming cell is swapped to the
// other row. It fails if the chain returns to column m or to a cell that was already swapped. If a
// row may contain each zone (or node) only once and row q lacks node's zone (or node itself), the
// chain is the alternating path in the proof of König's theorem and cannot fail. If p == q, node
// must fit without a swap.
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
			if y == x || !pl.conflicts(x, a[x], y, a[y]) && (x == m || !pl.conflicts(x, b[x], y, b[y])) {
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

// clearConflicts empties each cell after column m if it conflicts with a cell in columns 0 to m.
func (pl *planner) clearConflicts(row []int, m int) {
	for y := m + 1; y < len(row); y++ {
		for x := range m + 1 {
			if pl.conflicts(x, row[x], y, row[y]) {
				row[y] = emptyCell
			}
		}
	}
}

func (pl *planner) applySwap(t *rowSwap) {
	pl.setRow(t.p, t.rowP[:pl.replicas])
	if t.p != t.q {
		pl.setRow(t.q, t.rowQ[:pl.replicas])
	}
}

func (pl *planner) setRow(p int, row []int) {
	for m, node := range row {
		pl.setCell(p, m, node)
	}
}
