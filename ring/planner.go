package ring

import "slices"

// emptyCell marks a cell of the planner's grid that has no owner yet. It also stands for a missing
// row or index.
const emptyCell = -1

// planner computes a layout by filling a grid. Row p is the owner list of partition p, and column m
// is position m of every list. A cell holds a node, as an index into members, or emptyCell. An
// empty cell is also called a hole. At replication factor N, the owners are the first N columns.
// Each cell that a node holds in those columns is called a slot, and stands for one partition that
// the node owns.
//
// A node's quota for a column is how often the node should appear in that column. The quotas can
// always be met exactly in a single datacenter that has either one zone or at least as many zones
// as columns. In other topologies, the planner almost always meets them.
//
// The guarantee follows from König's edge coloring theorem. Take a bipartite multigraph with the
// columns on one side and the zones (or, with one zone, the nodes) on the other, and add one edge
// per unit of quota. A valid grid is an edge coloring with one color per partition. No vertex has
// more edges than there are partitions, so such a coloring exists. planSwap implements the
// recoloring step of the proof.
type planner struct {
	members []Member // nodes of the new layout, sorted by ID
	topology
	partitions int // number of partitions, and so the number of rows
	replicas   int // length of each owner list, and so the number of columns
	// An owner list takes nodes from the datacenters in round-robin passes (see assignRoundRobinPasses).
	// dcPassByColumn[m] is the number of the pass that position m belongs to.
	dcPassByColumn []int
	// The nodes that one datacenter supplies to an owner list come from its zones in round-robin
	// passes too. zonePassByDC[d][i] is the number of the pass that datacenter d's i-th node
	// belongs to. For example, a datacenter with two large zones has [0 0 1 1 ...].
	zonePassByDC [][]int

	hasPrevious   bool // whether there is a previous layout
	onlyAddsNodes bool // whether all previous members remain, unchanged
	// previousCells holds the previous layout's owner lists, concatenated, as member indexes. Nodes
	// that have left the ring appear as emptyCell.
	previousCells       []int
	isNew               []bool // for each node, whether it owned nothing in the previous layout
	newNodes            []int  // the nodes for which isNew is true
	initialCells        []int  // where planning starts: previousCells with the new nodes inserted
	initialColumnCounts []int  // how often each node holds each list position in initialCells
	cells               []int  // the owner lists being planned, concatenated, as member indexes
	// unmetQuota[m*len(members)+node] is the number of additional owner lists in which the node
	// needs position m for the layout to be balanced. It is negative if the node has too many.
	unmetQuota []int
}

func newPlanner(members []Member, in PlanInput) *planner {
	pl := &planner{
		members:       members,
		topology:      newTopology(members),
		partitions:    in.Partitions,
		replicas:      in.Replicas,
		previousCells: slices.Repeat([]int{emptyCell}, in.Partitions*in.Replicas),
		cells:         slices.Repeat([]int{emptyCell}, in.Partitions*in.Replicas),
	}
	pl.dcPassByColumn = assignRoundRobinPasses(pl.dcSize, in.Replicas)
	for _, zones := range pl.dcZones {
		sizes := make([]int, len(zones))
		for i, z := range zones {
			sizes[i] = pl.zoneSize[z]
		}
		pl.zonePassByDC = append(pl.zonePassByDC, assignRoundRobinPasses(sizes, in.Replicas))
	}
	if in.Previous != nil {
		pl.hasPrevious = true
		pl.loadPrevious(in.Previous)
	}
	pl.isNew = slices.Repeat([]bool{true}, len(members))
	for _, node := range pl.previousCells {
		if node != emptyCell {
			pl.isNew[node] = false
		}
	}
	for node, isNew := range pl.isNew {
		if isNew {
			pl.newNodes = append(pl.newNodes, node)
		}
	}
	pl.initialCells = slices.Clone(pl.previousCells)
	pl.initialColumnCounts = pl.countNodesPerColumn(pl.initialCells)
	pl.insertNewNodes()
	if pl.unmetQuota == nil {
		pl.unmetQuota = pl.nodeQuotasPerColumn()
	}
	return pl
}

// assignRoundRobinPasses divides the positions of an owner list into round-robin passes over datacenters or
// zones, and returns the pass number of each position. sizes holds the node count of each
// datacenter or zone. A pass takes one node from each that still has an unused node. For example,
// sizes [3 1] give the passes [0 0 1 2]. Once all nodes are used, each further position is a
// separate pass.
func assignRoundRobinPasses(sizes []int, positions int) []int {
	round := make([]int, 0, positions)
	for r := 0; len(round) < positions; r++ {
		roundStart := len(round)
		for _, size := range sizes {
			if size > r && len(round) < positions {
				round = append(round, r)
			}
		}
		if len(round) == roundStart {
			round = append(round, r)
		}
	}
	return round
}

// loadPrevious translates the previous layout into pl.previousCells. It drops positions beyond the
// length of the new owner lists.
func (pl *planner) loadPrevious(prev *Layout) {
	index := make([]int, len(prev.members))
	pl.onlyAddsNodes = true
	for i, m := range prev.members {
		idx, ok := slices.BinarySearchFunc(pl.members, m.ID, func(m Member, id NodeID) int { return m.ID.Compare(id) })
		if index[i] = idx; !ok {
			index[i] = emptyCell
		}
		pl.onlyAddsNodes = pl.onlyAddsNodes && ok && pl.members[idx] == m
	}
	for p := range pl.partitions {
		for m, o := range prev.ownerIndexes(p)[:min(prev.replicas, pl.replicas)] {
			pl.previousCells[p*pl.replicas+m] = index[o]
		}
	}
}

// countNodesPerColumn counts how often each node occurs at each position (column) of the owner lists in
// cells. The result is indexed by column*len(members)+node.
func (pl *planner) countNodesPerColumn(cells []int) []int {
	counts := make([]int, pl.replicas*len(pl.members))
	for i, node := range cells {
		if node != emptyCell {
			counts[i%pl.replicas*len(pl.members)+node]++
		}
	}
	return counts
}

// cumulativeColumnCounts turns the result of countNodesPerColumn into running totals over the
// columns. Element (N-1)*len(members)+node is then the number of partitions that the node owns at
// replication factor N.
func (pl *planner) cumulativeColumnCounts(counts []int) []int {
	sums := slices.Clone(counts)
	for idx := len(pl.members); idx < len(sums); idx++ {
		sums[idx] += sums[idx-len(pl.members)]
	}
	return sums
}

// row returns the owner list of partition p. The slice aliases pl.cells.
func (pl *planner) row(p int) []int { return pl.cells[p*pl.replicas : (p+1)*pl.replicas] }

// unmetQuotaAt returns a pointer to the number of additional owner lists in which node should get
// position m.
func (pl *planner) unmetQuotaAt(m, node int) *int { return &pl.unmetQuota[m*len(pl.members)+node] }

// setCell puts node at position m of partition p's owner list and updates pl.unmetQuota. Both the
// old and the new value may be emptyCell.
func (pl *planner) setCell(p, m, node int) {
	cell := &pl.row(p)[m]
	if *cell != emptyCell {
		*pl.unmetQuotaAt(m, *cell)++
	}
	if *cell = node; node != emptyCell {
		*pl.unmetQuotaAt(m, node)--
	}
}

// placementsConflict reports whether an owner list would violate the placement constraints by having node a
// at position x and node b at position y. The constraints are that a list contains each node at
// most once, each datacenter at most once per round-robin pass over the datacenters, and each zone
// at most once per pass over its datacenter's zones (see assignRoundRobinPasses).
func (pl *planner) placementsConflict(x, a, y, b int) bool {
	if a == emptyCell || b == emptyCell || a == b {
		return a == b && a != emptyCell
	}
	zoneA, zoneB := pl.memberZone[a], pl.memberZone[b]
	d := pl.zoneDC[zoneA]
	if d != pl.zoneDC[zoneB] {
		return false
	}
	roundX, roundY := pl.dcPassByColumn[x], pl.dcPassByColumn[y]
	return roundX == roundY || zoneA == zoneB && pl.zonePassByDC[d][roundX] == pl.zonePassByDC[d][roundY]
}

// nodesInterchangeable reports whether the placement constraints treat nodes a and b alike at position m
// of an owner list, so that exchanging them cannot resolve a conflict. That is true if a == b.
//
// An owner list uses each datacenter once per round-robin pass (see assignRoundRobinPasses). Two
// nodes of one datacenter are therefore also alike, unless m starts a new pass. The same rule
// applies to two nodes of one zone and the passes over the zones.
func (pl *planner) nodesInterchangeable(m, a, b int) bool {
	if a == emptyCell || b == emptyCell || a == b {
		return a == b
	}
	zoneA, zoneB := pl.memberZone[a], pl.memberZone[b]
	d, r := pl.zoneDC[zoneA], pl.dcPassByColumn[m]
	switch {
	case d != pl.zoneDC[zoneB]:
		return false
	case m > 0 && pl.dcPassByColumn[m-1] == r:
		return true
	}
	return zoneA == zoneB && r > 0 && pl.zonePassByDC[d][r-1] == pl.zonePassByDC[d][r]
}

// canPlace reports whether node can take position m of partition p's owner list without violating the
// placement constraints (see placementsConflict).
func (pl *planner) canPlace(p, m, node int) bool {
	for x, other := range pl.row(p) {
		if x != m && pl.placementsConflict(m, node, x, other) {
			return false
		}
	}
	return true
}

// copyValidInitialCells fills the owner lists being planned (pl.cells) with their starting values
// (pl.initialCells). If zones have changed, some owners may now violate the zone constraints. Their
// positions stay empty.
func (pl *planner) copyValidInitialCells() {
	for p := range pl.partitions {
		for m := range pl.replicas {
			if node := pl.initialCells[p*pl.replicas+m]; node != emptyCell && pl.canPlace(p, m, node) {
				pl.setCell(p, m, node)
			}
		}
	}
}

// rowCost returns the data movement caused by giving partition p the owners in row. For each
// replication factor, it counts the new owners, which must stream the partition. The cost is the
// sum of these counts. An empty cell counts as a new owner.
func (pl *planner) rowCost(p int, row []int) int {
	if !pl.hasPrevious {
		return 0
	}
	cost := 0
	for m, node := range row {
		oldCol := pl.replicas
		if node != emptyCell {
			oldCol = pl.previousColumn(p, node)
		}
		cost += max(0, oldCol-m)
	}
	return cost
}

// previousColumn returns the position of node in partition p's previous owner list, or pl.replicas
// if the node was not in that list.
func (pl *planner) previousColumn(p, node int) int {
	for m, other := range pl.previousCells[p*pl.replicas : (p+1)*pl.replicas] {
		if other == node {
			return m
		}
	}
	return pl.replicas
}
