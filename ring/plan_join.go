package ring

import "slices"

const (
	// These constants bound the number of rows that are compared each time a new node is given a
	// partition. The more partitions the new nodes need, the fewer rows are compared.
	minCandidates, maxCandidates = 8, 100
	// maxJoinWork limits the total number of rows that a newNodeInserter examines while inserting
	// new nodes.
	maxJoinWork = 1 << 22

	// These terms dominate the score of a candidate insertion (see displacementChain). Filling an
	// empty cell ranks first, followed by rows with fewer new nodes, so that partitions keep a
	// quorum of owners that already have the data where possible.
	holeBonus, extraNewNodePenalty int64 = 1 << 54, -1 << 45
)

// newNodeInserter inserts new nodes into the rows of the previous layout such that no existing node
// becomes a new owner at any replication factor. A new node displaces an owner, which either
// displaces a later owner or leaves the row, and so on; this sequence is a chain. At every
// replication factor at which the new node is an owner, exactly one existing node therefore loses
// the partition. The inserter prefers chains that take partitions from nodes that have more than
// their share.
type newNodeInserter struct {
	*planner
	*slotBounds
	rowsExamined   int   // counts toward maxJoinWork
	surplusSlots   []int // per column and node: partitions owned up to that column, minus minSlots
	remainingSlots []int // at index N-1: partitions that new nodes have yet to take at that N
	insertedPerRow []int // new nodes inserted into each row
	numCandidates  int   // rows to compare for each insertion

	// State of the search for the best displacementChain.
	firstRelaxedColumn int // first column in which a node may fall below minSlots
	current, best      displacementChain
}

// displacementChain describes how a row changes when a new node is inserted.
type displacementChain struct {
	row       int // the row that changes, or hole if no chain has been found
	oldRow    []int
	newRow    [MaxReplicas]int
	displaced [MaxReplicas]int // at index N-1: the node that is no longer among the first N owners
	score     int64
}

// insertNewNodes inserts the new nodes into pl.initialCells. It does nothing if insertion alone
// cannot produce a valid layout, because existing nodes must also gain partitions or existing rows
// violate the zone constraints.
func (pl *planner) insertNewNodes() {
	if !pl.onlyAddsNodes || len(pl.newNodes) == 0 || len(pl.newNodes) == len(pl.members) || !pl.initialCellsValid() {
		return
	}
	quota := pl.quotas()
	j := newInserter(pl, quota)
	if slices.Min(j.surplusSlots) < 0 {
		return
	}
	j.insertAll(quota)
	pl.initialCounts = pl.countColumns(pl.initialCells)
	if j.isBalanced() && !slices.Contains(pl.initialCells, emptyCell) {
		pl.unmetQuota = slices.Clone(pl.initialCounts)
	}
}

// initialCellsValid reports whether every row of pl.initialCells satisfies the placement
// constraints.
func (pl *planner) initialCellsValid() bool {
	for p := range pl.partitions {
		row := pl.initialCells[p*pl.replicas : (p+1)*pl.replicas]
		for y, b := range row {
			for x, a := range row[:y] {
				if pl.conflicts(x, a, y, b) {
					return false
				}
			}
		}
	}
	return true
}

func newInserter(pl *planner, quota []int) *newNodeInserter {
	members := len(pl.members)
	j := &newNodeInserter{
		planner:        pl,
		slotBounds:     pl.computeBounds(quota),
		surplusSlots:   make([]int, len(quota)),
		remainingSlots: make([]int, pl.replicas),
		insertedPerRow: make([]int, pl.partitions),
	}
	for idx, count := range pl.prefixCounts(pl.initialCounts) {
		if !pl.isNew[idx%members] {
			j.surplusSlots[idx] = count - j.minSlots[idx]
		}
	}
	for idx, slots := range pl.prefixCounts(quota) {
		if pl.isNew[idx%members] {
			j.remainingSlots[idx/members] += slots
		}
	}
	j.numCandidates = min(maxCandidates, max(minCandidates, maxJoinWork/4/max(1, j.remainingSlots[pl.replicas-1])))
	return j
}

// insertAll inserts the new nodes column by column. slots holds the number of cells that each node
// should get in each column, and is decremented as they are assigned. If a node fits in no row, its
// remaining cells in that column are left for fillColumn.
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

// isBalanced reports whether all slots were assigned and every node is within its slot bounds.
func (j *newNodeInserter) isBalanced() bool {
	for idx, surplus := range j.surplusSlots {
		if surplus != 0 && !(surplus == 1 && j.allowExtra[idx]) {
			return false
		}
	}
	return slices.Max(j.remainingSlots) == 0
}

func (j *newNodeInserter) initialRow(p int) []int {
	return j.initialCells[p*j.replicas : (p+1)*j.replicas]
}

// insert puts a new node into column m of the best of up to numCandidates rows, and reports whether
// it found a row.
func (j *newNodeInserter) insert(m, node, seed int) bool {
	start := int(hashInts(uint64(m), uint64(node), uint64(seed)) % uint64(j.partitions))
	for _, j.firstRelaxedColumn = range []int{j.replicas, typicalReplicas, 0} {
		j.best.row = emptyCell
		for i, numValidRows := 0, 0; i < j.partitions && numValidRows < j.numCandidates &&
			j.rowsExamined < maxJoinWork; i++ {
			if j.evaluateRow((start+i)%j.partitions, m, node) {
				numValidRows++
			}
		}
		if j.best.row != emptyCell {
			j.applyBest(m)
			return true
		}
	}
	return false
}

// evaluateRow scores the displacement chains that put node in column m of row p, updating j.best.
// It reports whether any chain is valid.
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

// extendChain recursively tries every way to continue the current displacement chain after column
// m. displaced is the node that was pushed out of columns 0 to m. It updates j.best and reports
// whether any continuation is valid.
func (j *newNodeInserter) extendChain(m, displaced int, score int64) (fits bool) {
	t := &j.current
	for x := range m {
		if j.conflicts(m, t.newRow[m], x, t.newRow[x]) {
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

// displacementScore returns the benefit of removing node from columns 0 to m of a row, and reports
// whether that is allowed.
func (j *newNodeInserter) displacementScore(m, node int) (gain int64, ok bool) {
	if node == emptyCell {
		return holeBonus, true
	}
	idx := m*len(j.members) + node
	// The gain is the decrease in the sum of squared surpluses, where a surplus is the number of
	// partitions that a node owns above minSlots. If the node may own minSlots+1 partitions, its
	// surplus is measured from halfway between the two.
	gain = 2*int64(j.surplusSlots[idx]) - 1
	if j.allowExtra[idx] {
		gain--
	}
	if j.surplusSlots[idx] <= 0 {
		gain *= int64(newOwnerCost[m]) * 64
	}
	// Scale the gain up when the new nodes have fewer partitions left to take in columns 0 to m.
	return gain << 20 / int64(j.remainingSlots[m]), m >= j.firstRelaxedColumn || j.surplusSlots[idx] > 0
}

// applyBest applies j.best, the highest-scoring insertion of a new node at column m, to its row and
// updates the slot counts.
func (j *newNodeInserter) applyBest(m int) {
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
