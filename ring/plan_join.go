package ring

import "slices"

const (
	// Each time a new node is given a partition, the planner picks the best of several candidate
	// partitions. These constants bound the number of candidates. The more partitions the new nodes
	// need, the fewer candidates are compared each time.
	minCandidates, maxCandidates = 8, 100
	// maxJoinRowsExamined limits the total number of owner lists that a newNodeInserter examines while
	// inserting new nodes.
	maxJoinRowsExamined = 1 << 22

	// The planner scores each way to insert a new node into an owner list, and picks the highest
	// score. These two terms outweigh all others. emptyCellBonus favors filling an empty position.
	// extraNewNodePenalty applies for each new node that is already in the list, so that a
	// partition keeps a quorum of owners that have its data, where possible.
	emptyCellBonus, extraNewNodePenalty int64 = 1 << 54, -1 << 45
)

// newNodeInserter inserts joining nodes into the owner lists (rows) of the previous layout. It
// never makes an existing node a new owner at any replication factor.
//
// A joining node displaces an owner. That owner either leaves the list or displaces a later owner,
// and so on. This sequence is a displacement chain. For example, inserting X at the front of [A B
// C] can give [X B A]: X displaces A, A displaces C, and C leaves. At each replication factor where
// X gains the partition, exactly one existing node loses it. The inserter prefers chains that take
// partitions from nodes with more than their share.
type newNodeInserter struct {
	*planner
	*slotBounds
	rowsExamined int // owner lists examined so far; limited by maxJoinRowsExamined
	// surplusSlots[(N-1)*len(members)+node] is the number of partitions that an existing node owns
	// at replication factor N, minus the fewest that it may own in a balanced layout.
	surplusSlots []int
	// remainingSlots[N-1] is the number of partitions that the new nodes still need at replication
	// factor N.
	remainingSlots []int
	insertedPerRow []int // per partition: number of new nodes inserted
	numCandidates  int   // partitions to compare for each insertion

	// maxBalancedN limits which nodes an insertion may displace. At replication factors up to
	// maxBalancedN, no node may fall below its minimum partition count. The insert method lowers
	// maxBalancedN if it finds no insertion that obeys this rule.
	maxBalancedN int
	// current is the candidate insertion being built, and best is the highest-scoring one so far.
	current, best displacementChain
}

// displacementChain describes how a partition's owner list (row) changes when a new node is
// inserted.
type displacementChain struct {
	row       int              // the partition, or emptyCell if no chain has been found
	oldRow    []int            // the owner list before the insertion
	newRow    [MaxReplicas]int // the owner list after the insertion
	displaced [MaxReplicas]int // displaced[N-1] is the node that is pushed out of the first N owners
	score     int64            // higher is better; rewards taking partitions from overloaded nodes
}

// insertNewNodes inserts the joining nodes into the previous layout's owner lists
// (pl.initialCells). It does nothing if insertion alone cannot produce a valid layout. That is the
// case if existing nodes must also gain partitions, or if existing owner lists violate the zone
// constraints.
func (pl *planner) insertNewNodes() {
	if !pl.onlyAddsNodes || len(pl.newNodes) == 0 || len(pl.newNodes) == len(pl.members) || !pl.initialCellsValid() {
		return
	}
	quota := pl.nodeQuotasPerColumn()
	j := newInserter(pl, quota)
	if slices.Min(j.surplusSlots) < 0 {
		return
	}
	j.insertAll(quota)
	pl.initialColumnCounts = pl.countNodesPerColumn(pl.initialCells)
	if j.isBalanced() && !slices.Contains(pl.initialCells, emptyCell) {
		pl.unmetQuota = slices.Clone(pl.initialColumnCounts)
	}
}

// initialCellsValid reports whether every owner list in pl.initialCells satisfies the placement
// constraints (see conflicts).
func (pl *planner) initialCellsValid() bool {
	for p := range pl.partitions {
		row := pl.initialCells[p*pl.replicas : (p+1)*pl.replicas]
		for y, b := range row {
			for x, a := range row[:y] {
				if pl.placementsConflict(x, a, y, b) {
					return false
				}
			}
		}
	}
	return true
}

// newInserter prepares to insert the joining nodes into pl's previous owner lists.
// quota[m*len(members)+node] is the number of lists in which the node should have position m.
func newInserter(pl *planner, quota []int) *newNodeInserter {
	members := len(pl.members)
	j := &newNodeInserter{
		planner:        pl,
		slotBounds:     pl.computeBounds(quota),
		surplusSlots:   make([]int, len(quota)),
		remainingSlots: make([]int, pl.replicas),
		insertedPerRow: make([]int, pl.partitions),
	}
	for idx, count := range pl.cumulativeColumnCounts(pl.initialColumnCounts) {
		if !pl.isNew[idx%members] {
			j.surplusSlots[idx] = count - j.minSlots[idx]
		}
	}
	for idx, slots := range pl.cumulativeColumnCounts(quota) {
		if pl.isNew[idx%members] {
			j.remainingSlots[idx/members] += slots
		}
	}
	j.numCandidates = min(maxCandidates,
		max(minCandidates, maxJoinRowsExamined/4/max(1, j.remainingSlots[pl.replicas-1])))
	return j
}

// insertAll inserts the new nodes into the owner lists, one position at a time.
// slots[m*len(members)+node] is the number of lists in which the node should get position m;
// insertAll counts it down. If a node fits in no list, fillColumn later assigns the rest of the
// node's quota for that position.
func (j *newNodeInserter) insertAll(slots []int) {
	for m := range j.replicas {
		for progress := true; progress; {
			progress = false
			for _, node := range j.newNodes {
				if remaining := &slots[m*len(j.members)+node]; *remaining > 0 {
					*remaining--
					if !j.insert(m, node, *remaining) {
						*remaining = 0
					}
					progress = true
				}
			}
		}
	}
}

// isBalanced reports whether the new nodes have received all their partitions and every other node
// owns its fair share, up to rounding (see slotBounds).
func (j *newNodeInserter) isBalanced() bool {
	for idx, surplus := range j.surplusSlots {
		if surplus != 0 && !(surplus == 1 && j.allowsExtraSlot[idx]) {
			return false
		}
	}
	return slices.Max(j.remainingSlots) == 0
}

// initialRow returns partition p's previous owner list, with the new nodes inserted so far.
func (j *newNodeInserter) initialRow(p int) []int {
	return j.initialCells[p*j.replicas : (p+1)*j.replicas]
}

// insert puts a new node at position m of one partition's owner list. It picks the best of up to
// numCandidates partitions, and returns false if it finds none.
func (j *newNodeInserter) insert(m, node, seed int) bool {
	start := int(hashInts(uint64(m), uint64(node), uint64(seed)) % uint64(j.partitions))
	// At first, no node may fall below its minimum partition count. If that fails, allow it at
	// replication factors above typicalReplicas, and finally at all of them.
	for _, j.maxBalancedN = range []int{j.replicas, typicalReplicas, 0} {
		j.best.row = emptyCell
		for i, numValidRows := 0, 0; i < j.partitions && numValidRows < j.numCandidates &&
			j.rowsExamined < maxJoinRowsExamined; i++ {
			if j.evaluateRow((start+i)%j.partitions, m, node) {
				numValidRows++
			}
		}
		if j.best.row != emptyCell {
			j.applyBestChain(m)
			return true
		}
	}
	return false
}

// evaluateRow scores every way to insert node at position m of partition p's owner list, and
// updates j.best. It reports whether any of them is valid.
func (j *newNodeInserter) evaluateRow(p, m, node int) bool {
	j.rowsExamined++
	row := j.initialRow(p)
	if slices.Contains(row, node) {
		return false
	}
	t := &j.current
	t.row, t.oldRow = p, row
	copy(t.newRow[:], row)
	t.newRow[m] = node
	return j.extendChain(m, row[m], int64(j.insertedPerRow[p])*extraNewNodePenalty)
}

// extendChain recursively tries every way to complete the owner list j.current.newRow, whose
// positions 0 to m are decided. displaced is the node that was pushed out of those positions. At
// each later position, either the existing node stays or displaced replaces it. extendChain updates
// j.best and reports whether any completion is valid.
func (j *newNodeInserter) extendChain(m, displaced int, score int64) (fits bool) {
	t := &j.current
	for x := range m {
		if j.placementsConflict(m, t.newRow[m], x, t.newRow[x]) {
			return false
		}
	}
	gain, ok := j.displacementScore(m, displaced)
	if !ok {
		return false
	}
	t.displaced[m] = displaced
	score += gain
	if m+1 == j.replicas {
		if j.best.row == emptyCell || score > j.best.score {
			j.best = *t
			j.best.score = score
		}
		return true
	}
	next := t.oldRow[m+1]
	if next != emptyCell || displaced == emptyCell {
		t.newRow[m+1] = next
		fits = j.extendChain(m+1, displaced, score)
	}
	if displaced != emptyCell {
		t.newRow[m+1] = displaced
		fits = j.extendChain(m+1, next, score) || fits
	}
	return fits
}

// displacementScore returns how much the balance improves if node loses one partition at
// replication factor m+1. ok reports whether the node may lose one.
func (j *newNodeInserter) displacementScore(m, node int) (gain int64, ok bool) {
	if node == emptyCell {
		return emptyCellBonus, true
	}
	idx := m*len(j.members) + node
	// Imbalance is measured as s², where s is the number of partitions that the node owns above its
	// minimum. Losing one partition reduces it by s² - (s-1)² = 2s - 1. If the node may also own
	// one more than its minimum, its ideal count is 0.5 higher, which lowers the gain by 1.
	gain = 2*int64(j.surplusSlots[idx]) - 1
	if j.allowsExtraSlot[idx] {
		gain--
	}
	if j.surplusSlots[idx] <= 0 {
		gain *= int64(newOwnerCost[m]) * 64
	}
	// Give more weight to replication factors at which the new nodes need few more partitions,
	// because few chances remain to correct an imbalance there.
	return gain << 20 / int64(j.remainingSlots[m]), m >= j.maxBalancedN || j.surplusSlots[idx] > 0
}

// applyBestChain applies j.best, which inserts a new node at position m of an owner list, and updates
// the partition counts.
func (j *newNodeInserter) applyBestChain(m int) {
	b := &j.best
	copy(b.oldRow, b.newRow[:])
	j.insertedPerRow[b.row]++
	for ; m < j.replicas; m++ {
		j.remainingSlots[m]--
		if lost := b.displaced[m]; lost != emptyCell {
			j.surplusSlots[m*len(j.members)+lost]--
		}
	}
}
