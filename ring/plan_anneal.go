package ring

import (
	"math"
	"math/bits"
	"slices"
)

// typicalReplicas is the replication factor of nearly all buckets. The planner optimizes for it.
const typicalReplicas = 3

// newOwnerCost[N-1] is the cost of giving a partition a new owner at replication factor N. A new
// owner must stream the partition. The cost is highest at N=3, where nearly all data is stored.
var newOwnerCost = [MaxReplicas]int{1, 1, typicalReplicas - 1: 8, 1, 1, 1, 1}

const (
	// These constants limit how many random changes to the layout (attempts) simulated annealing
	// tries. One annealing pass cools down from the initial temperature several times. The first
	// cooldown makes attemptsPerRow attempts for each partition that moves data to an existing
	// node. Each later one makes twice as many as the one before.
	//
	// The budget of the first pass is attemptsPerPartition times the number of partitions. No pass
	// exceeds maxAttemptsPerPass attempts, which take about a second.
	attemptsPerRow, attemptsPerPartition, maxAttemptsPerPass = 1 << 10, 1 << 10, 1 << 22

	// If the layout still moves more data than necessary after a pass, annealing restarts with
	// twice the budget, for at most maxAnnealPasses passes and maxTotalAttempts attempts in all.
	maxAnnealPasses, maxTotalAttempts = 5, 2 * maxAttemptsPerPass

	// A random change that increases the data movement cost by d is accepted with probability
	// 2^-(inverseTemp*d). The inverse temperature starts at initialInverseTemp, and the temperature
	// falls to almost zero in coolingSteps steps. Integer arithmetic gives the same result on every
	// machine.
	initialInverseTemp, coolingSteps = 5, 64
)

// annealer uses simulated annealing to reduce the data movement of a complete, balanced layout. It
// works on the planner's grid, which has one row per partition and one column per position in the
// owner list.
//
// A move is a small change to the grid that preserves the balance. There are two kinds. In trySwap,
// two rows exchange their nodes in one column, and in any further columns that the zone constraints
// require (a Kempe chain interchange). In tryAssign, one node replaces another, provided that both
// still own a balanced number of partitions (see slotBounds).
//
// The search concentrates on rows with a nonzero cost. A row has a cost if it makes an existing
// node a new owner of the partition. Nodes that join the ring cost nothing, because they must
// stream the same number of partitions wherever they are placed.
type annealer struct {
	*planner
	*slotBounds
	rng splitMix
	// surplusSlots[(N-1)*len(members)+node] is the number of partitions that the node owns at
	// replication factor N, minus the fewest that it may own in a balanced layout.
	surplusSlots []int
	// moveCost[i][j] is the data movement cost of putting a node at position i of an owner list if
	// it was at position j in the previous layout. For a node that was not in the list, j is the
	// length of the list.
	moveCost  [][]int
	rowCosts  []int // data movement cost of each row (partition)
	totalCost int   // sum of rowCosts

	nonzeroCostRows rowSet // partitions whose data movement cost is not zero
	highCostRows    rowSet // partitions that cost at least as much as one new owner at N=3
	// rowsByNode[m*len(members)+node] lists the partitions (rows) whose owner list has the node at
	// position m.
	rowsByNode [][]int
	// indexInRowsByNode[p*replicas+m] is where partition p appears in the rowsByNode list of its
	// owner at position m. It allows removal from that list in constant time.
	indexInRowsByNode []int

	// nodeZonePairCounts[node*len(zoneSize)+zone] counts how often the node shares a partition with a node
	// of that zone. It is nil unless diversifyZonePairs is running.
	nodeZonePairCounts []int

	inverseTemp              int              // the higher, the less often a cost increase is accepted
	scratchRowP, scratchRowQ [MaxReplicas]int // scratch space for two modified owner lists
}

// anneal rearranges the complete layout in pl.cells so that less data has to move. It runs several
// passes of simulated annealing and keeps the best result.
func (pl *planner) anneal() {
	if !pl.hasPrevious {
		return
	}
	initialCells, best, bestCost := slices.Clone(pl.cells), slices.Clone(pl.cells), math.MaxInt
	baseAttempts, totalBudget := attemptsPerPartition*pl.partitions, maxTotalAttempts
	for pass := 0; pass < maxAnnealPasses && totalBudget > 0; pass++ {
		copy(pl.cells, initialCells)
		a := newAnnealer(pl, pass)
		budget := min(maxAttemptsPerPass, baseAttempts<<pass, totalBudget)
		totalBudget -= budget
		attempts := min(budget, attemptsPerRow*len(a.nonzeroCostRows.rows))
		for ; attempts > 0 && attempts <= budget; attempts *= 2 {
			if a.runCoolingSchedule(attempts); a.totalCost < bestCost {
				copy(best, a.cells)
				bestCost = a.totalCost
			}
			budget -= attempts
		}
		if copy(pl.cells, best); a.avoidableMoves() <= 1 {
			return
		}
	}
}

// avoidableMoves estimates the unnecessary data movement at replication factor typicalReplicas. It
// counts how often an existing node becomes a new owner of a partition, and subtracts the
// partitions that existing nodes must gain for the ring to be balanced.
func (a *annealer) avoidableMoves() int {
	n, prefix := 0, min(typicalReplicas, a.replicas)
	for p := range a.partitions {
		for _, node := range a.row(p)[:prefix] {
			if !a.isNew[node] && a.previousColumn(p, node) >= prefix {
				n++
			}
		}
	}
	if !a.onlyAddsNodes {
		return n - a.partitionsGained()[prefix-1]
	}
	// When nodes are only added, an existing node rarely needs more partitions than it had. Treat a
	// gain as necessary only if the node was below its minimum partition count (minSlots).
	oldCounts := a.cumulativeColumnCounts(a.countNodesPerColumn(a.previousCells))
	for node, isNew := range a.isNew {
		if idx := (prefix-1)*len(a.members) + node; !isNew {
			n -= max(0, a.minSlots[idx]-oldCounts[idx])
		}
	}
	return n
}

// partitionsGained compares each existing node's partition count with its count in the previous
// layout, and sums the increases. Element N-1 of the result is the sum for replication factor N.
func (pl *planner) partitionsGained() []int {
	sum := make([]int, pl.replicas)
	oldCounts := pl.cumulativeColumnCounts(pl.countNodesPerColumn(pl.previousCells))
	for idx, count := range pl.cumulativeColumnCounts(pl.countNodesPerColumn(pl.cells)) {
		if !pl.isNew[idx%len(pl.members)] {
			sum[idx/len(pl.members)] += max(0, count-oldCounts[idx])
		}
	}
	return sum
}

// runCoolingSchedule tries the given number of random changes to the layout while it lowers the annealing
// temperature to almost zero. It stops early if the data movement cost reaches its lower bound.
func (a *annealer) runCoolingSchedule(attempts int) {
	lowerBound := a.minCost()
	for i := range coolingSteps {
		a.inverseTemp = initialInverseTemp * coolingSteps / (coolingSteps - i)
		for range attempts / coolingSteps {
			if a.totalCost <= lowerBound {
				return
			}
			a.tryRandomMove()
		}
	}
}

// newAnnealer returns an annealer that modifies pl's owner lists in place. pass seeds the random
// number generator, so that each annealing pass tries different changes.
func newAnnealer(pl *planner, pass int) *annealer {
	counts := pl.countNodesPerColumn(pl.cells)
	a := &annealer{
		planner:           pl,
		slotBounds:        pl.computeBounds(counts),
		rng:               splitMix(hashInts(uint64(pl.partitions), uint64(len(pl.members)), uint64(pass))),
		surplusSlots:      pl.cumulativeColumnCounts(counts),
		rowCosts:          make([]int, pl.partitions),
		nonzeroCostRows:   newRowSet(pl.partitions),
		highCostRows:      newRowSet(pl.partitions),
		rowsByNode:        make([][]int, len(counts)),
		indexInRowsByNode: make([]int, len(pl.cells)),
	}
	for idx, n := range counts {
		a.surplusSlots[idx] -= a.minSlots[idx]
		a.rowsByNode[idx] = make([]int, 0, n+1)
	}
	for m := range pl.replicas {
		costs := make([]int, pl.replicas+1)
		for oldCol := m + 1; oldCol <= pl.replicas; oldCol++ {
			costs[oldCol] = costs[oldCol-1] + newOwnerCost[oldCol-1]
		}
		a.moveCost = append(a.moveCost, costs)
	}
	for p := range pl.partitions {
		cost := 0
		for m, node := range pl.row(p) {
			cost += a.cellCost(p, m, node)
			a.addToRowsByNode(p, m, node)
		}
		a.setRowCost(p, cost)
	}
	return a
}

// minCost returns a lower bound on the data movement cost of any layout in which each node owns as
// many partitions as it does now. A node whose partition count has grown by k must stream at least
// k partitions, whichever ones it gets.
func (a *annealer) minCost() (cost int) {
	for m, slots := range a.partitionsGained() {
		cost += slots * newOwnerCost[m]
	}
	return cost
}

// cellCost returns the data movement cost of making node the owner at position (column) m of
// partition (row) p.
func (a *annealer) cellCost(p, m, node int) int {
	if a.isNew[node] {
		return 0
	}
	return a.moveCost[m][a.previousColumn(p, node)]
}

// setRowCost records the data movement cost of partition p, and updates the total cost and the sets
// of costly partitions.
func (a *annealer) setRowCost(p, cost int) {
	a.nonzeroCostRows.setPresent(p, cost > 0)
	a.highCostRows.setPresent(p, cost >= newOwnerCost[typicalReplicas-1])
	a.totalCost += cost - a.rowCosts[p]
	a.rowCosts[p] = cost
}

// rowSet is a set of partition numbers (rows of the planner's grid) with constant-time insertion,
// removal and random selection.
type rowSet struct {
	rows  []int // the partitions in the set, in no particular order
	index []int // position of each row in rows, or emptyCell if absent
}

func newRowSet(partitions int) rowSet {
	return rowSet{index: slices.Repeat([]int{emptyCell}, partitions)}
}

// setPresent adds partition p to the set if present is true, and removes it otherwise.
func (s *rowSet) setPresent(p int, present bool) {
	switch idx := s.index[p]; {
	case present && idx == emptyCell:
		s.index[p] = len(s.rows)
		s.rows = append(s.rows, p)
	case !present && idx != emptyCell:
		last := s.rows[len(s.rows)-1]
		s.rows[idx], s.index[last], s.index[p] = last, idx, emptyCell
		s.rows = s.rows[:len(s.rows)-1]
	}
}

// addToRowsByNode records in a.rowsByNode that node is at position m of partition p's owner list.
func (a *annealer) addToRowsByNode(p, m, node int) {
	rows := &a.rowsByNode[m*len(a.members)+node]
	a.indexInRowsByNode[p*a.replicas+m] = len(*rows)
	*rows = append(*rows, p)
}

// removeFromRowsByNode records in a.rowsByNode that node is no longer at position m of partition
// p's owner list.
func (a *annealer) removeFromRowsByNode(p, m, node int) {
	rows := &a.rowsByNode[m*len(a.members)+node]
	idx, last := a.indexInRowsByNode[p*a.replicas+m], (*rows)[len(*rows)-1]
	(*rows)[idx], a.indexInRowsByNode[last*a.replicas+m] = last, idx
	*rows = (*rows)[:len(*rows)-1]
}

// acceptsMove decides whether to make a change to the layout that adds delta to the data movement
// cost. It always accepts if delta <= 0, and otherwise with probability 2^-(inverseTemp*delta).
// This is the Metropolis criterion of simulated annealing.
func (a *annealer) acceptsMove(delta int) bool {
	exponent := delta * a.inverseTemp
	return exponent <= 0 || exponent < 64 && a.rng.next()>>(64-exponent) == 0
}

// tryRandomMove tries one random change to a partition's owner list. It usually picks a partition
// that moves data to an existing node, because that movement may be avoidable. Sometimes it picks a
// partition of a joining node instead, and tries to give the position back to a previous owner. The
// joining node gets another partition in exchange, so the amount that it streams is unchanged.
func (a *annealer) tryRandomMove() {
	m := a.rng.intN(a.replicas)
	if len(a.newNodes) > 0 && a.rng.intN(4) == 0 {
		if rows := a.rowsByNode[m*len(a.members)+a.newNodes[a.rng.intN(len(a.newNodes))]]; len(rows) > 0 {
			p := rows[a.rng.intN(len(rows))]
			a.trySwapForNode(p, m, a.randomPreviousOwner(p))
		}
		return
	}
	p := a.randomNonzeroCostRow()
	if len(a.highCostRows.rows) > 0 && a.rng.intN(2) == 0 {
		p = a.highCostRows.rows[a.rng.intN(len(a.highCostRows.rows))]
	}
	switch a.rng.intN(4) {
	case 0:
		if node := a.randomPreviousOwner(p); node != emptyCell {
			a.tryAssign(p, m, node)
		}
	case 1:
		a.trySwapForNode(p, m, a.randomPreviousOwner(p))
	case 2:
		a.trySwap(p, a.randomNonzeroCostRow(), m)
	default:
		a.trySwap(p, a.rng.intN(a.partitions), m)
	}
}

// randomPreviousOwner picks a random position in partition p's previous owner list and returns the
// node there. It returns emptyCell if the position was unassigned or the node has left the ring.
func (a *annealer) randomPreviousOwner(p int) int {
	return a.previousCells[p*a.replicas+a.rng.intN(a.replicas)]
}

// trySwapForNode tries to bring node to position m of partition p's owner list. It picks a random
// partition that has node at position m, and calls trySwap on the two partitions.
func (a *annealer) trySwapForNode(p, m, node int) {
	if node == emptyCell {
		return
	}
	if rows := a.rowsByNode[m*len(a.members)+node]; len(rows) > 0 {
		a.trySwap(p, rows[a.rng.intN(len(rows))], m)
	}
}

// randomNonzeroCostRow returns a random partition that has a data movement cost.
func (a *annealer) randomNonzeroCostRow() int {
	return a.nonzeroCostRows.rows[a.rng.intN(len(a.nonzeroCostRows.rows))]
}

// trySwap tries to exchange the nodes at position m of the owner lists of partitions p and q. If an
// exchanged node conflicts with the node at another position (see planner.placementsConflict), that
// position is exchanged too, and so on.
func (a *annealer) trySwap(p, q, m int) {
	// p0 and q0 are the owner lists before the swap, and p1 and q1 are the lists after it.
	p0, q0 := a.row(p), a.row(q)
	if p == q || p0[m] == q0[m] {
		return
	}
	p1, q1 := a.scratchRowP[:a.replicas], a.scratchRowQ[:a.replicas]
	copy(p1, p0)
	copy(q1, q0)
	swapped, costP, costQ := uint(0), a.rowCosts[p], a.rowCosts[q]
	for todo := uint(1) << m; todo != 0; {
		x := bits.TrailingZeros(todo)
		todo &^= 1 << x
		swapped |= 1 << x
		p1[x], q1[x] = q1[x], p1[x]
		costP += a.cellCost(p, x, p1[x]) - a.cellCost(p, x, p0[x])
		costQ += a.cellCost(q, x, q1[x]) - a.cellCost(q, x, q0[x])
		for y := range a.replicas {
			if (swapped|todo)>>y&1 == 0 &&
				(a.placementsConflict(x, p1[x], y, p1[y]) || a.placementsConflict(x, q1[x], y, q1[y])) {
				todo |= 1 << y
			}
		}
	}
	if a.newNodePenalty(p1)+a.newNodePenalty(q1) > a.newNodePenalty(p0)+a.newNodePenalty(q0) {
		return
	}
	delta := costP + costQ - a.rowCosts[p] - a.rowCosts[q]
	if a.nodeZonePairCounts != nil && (delta > 0 || !a.tryUpdatePairCounts(p0, q0, p1, q1)) || !a.acceptsMove(delta) {
		return
	}
	for ; swapped != 0; swapped &= swapped - 1 {
		x := bits.TrailingZeros(swapped)
		atP, atQ := p*a.replicas+x, q*a.replicas+x
		a.rowsByNode[x*len(a.members)+p0[x]][a.indexInRowsByNode[atP]] = q
		a.rowsByNode[x*len(a.members)+q0[x]][a.indexInRowsByNode[atQ]] = p
		a.indexInRowsByNode[atP], a.indexInRowsByNode[atQ] = a.indexInRowsByNode[atQ], a.indexInRowsByNode[atP]
		p0[x], q0[x] = p1[x], q1[x]
	}
	a.setRowCost(p, costP)
	a.setRowCost(q, costQ)
}

// newNodePenalty returns the square of the number of joining nodes among the first typicalReplicas
// entries of row, an owner list. It makes the planner avoid replacing two of a partition's owners
// in one rebalance, because requests are faster when a quorum of owners is unchanged.
func (a *annealer) newNodePenalty(row []int) int {
	n := 0
	if len(a.newNodes) > 1 {
		for _, node := range row[:min(typicalReplicas, a.replicas)] {
			if a.isNew[node] {
				n++
			}
		}
	}
	return n * n
}

// tryAssign tries to put node at position m of partition p's owner list. If node is already
// elsewhere in the list, it trades places with the node at m. Otherwise, the node at m leaves the
// list.
func (a *annealer) tryAssign(p, m, node int) {
	row := a.row(p)
	other := row[m]
	if node == other {
		return
	}
	// At each replication factor N with from < N <= to, node "in" gains the partition and node
	// "out" loses it. Both nodes must still own a balanced number of partitions afterward (see
	// slotBounds).
	from, to, in, out := m, a.replicas, node, other
	y := slices.Index(row, node)
	if y >= 0 {
		to = y
		if y < m {
			from, to, in, out = y, m, other, node
		}
	}
	for x := from; x < to; x++ {
		gainer, loser := x*len(a.members)+in, x*len(a.members)+out
		if a.swapGroupIDs[gainer] != a.swapGroupIDs[loser] || a.surplusSlots[loser] <= 0 ||
			a.surplusSlots[gainer] >= 1 ||
			a.surplusSlots[gainer] == 0 && !a.allowsExtraSlot[gainer] {
			return
		}
	}
	next := a.scratchRowP[:a.replicas]
	copy(next, row)
	next[m] = node
	cost := a.rowCosts[p] + a.cellCost(p, m, node) - a.cellCost(p, m, other)
	if y >= 0 {
		next[y] = other
		cost += a.cellCost(p, y, other) - a.cellCost(p, y, node)
	}
	for x := range next {
		if x != m && a.placementsConflict(m, node, x, next[x]) ||
			y >= 0 && x != y && a.placementsConflict(y, other, x, next[x]) {
			return
		}
	}
	if !a.acceptsMove(cost - a.rowCosts[p]) {
		return
	}
	a.setRowCost(p, cost)
	for x := from; x < to; x++ {
		a.surplusSlots[x*len(a.members)+in]++
		a.surplusSlots[x*len(a.members)+out]--
	}
	a.removeFromRowsByNode(p, m, other)
	a.addToRowsByNode(p, m, node)
	if y >= 0 {
		a.removeFromRowsByNode(p, y, node)
		a.addToRowsByNode(p, y, other)
	}
	copy(row, next)
}

// splitMix is a deterministic pseudorandom number generator: SplitMix64 with the murmur3 finalizer.
type splitMix uint64

func (s *splitMix) next() uint64 {
	*s += 0x9e3779b97f4a7c15
	return fmix64(uint64(*s))
}

// intN returns a pseudorandom number in [0, n).
func (s *splitMix) intN(n int) int {
	n64, _ := bits.Mul64(s.next(), uint64(n))
	return int(n64)
}
