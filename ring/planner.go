package ring

import "slices"

// emptyCell marks a cell of the planner's grid that has no owner yet. It also stands for a missing
// row or index.
const emptyCell = -1

// planner computes a layout by filling a grid with one row per partition and one column per
// position in the owner lists. A cell holds a member index or hole. A prefix is columns 0 to m of
// the grid, and a node has one slot in a prefix for each row in which it appears there.
//
// The quotas specify how often each node appears in each column. They can always be met exactly in
// a single datacenter that has either one zone or at least as many zones as columns. The grid is
// then a proper edge coloring, with one color per partition, of a bipartite multigraph between
// columns and zones (or nodes). König's theorem guarantees a coloring with as many colors as the
// maximum degree, which is the number of partitions, and planSwap implements the step of its proof.
// In other topologies, the same steps almost always meet the quotas.
type planner struct {
	members []Member
	topology
	partitions     int
	replicas       int
	dcPassByColumn []int   // per column: its round-robin pass over datacenters; see assignPasses
	zonePassByDC   [][]int // [datacenter][datacenter pass]: the round-robin pass over its zones

	hasPrevious   bool   // whether there is a previous layout
	onlyAddsNodes bool   // whether all previous members remain, unchanged
	previousCells []int  // the previous grid in new member indexes; departed nodes are holes
	isNew         []bool // per node: whether it is absent from previousCells
	newNodes      []int  // the nodes for which isNew is true
	initialCells  []int  // the initial grid: previousCells with new nodes inserted
	initialCounts []int  // indexed like carryOver: how often each node occurs in each column of initialCells
	cells         []int  // the grid, in row-major order
	// unmetQuota[column*len(members)+node] is the number of cells that the node still needs in the
	// column to meet its quota. It is negative if the node exceeds its quota.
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
	pl.dcPassByColumn = assignPasses(pl.dcSize, in.Replicas)
	for _, zones := range pl.dcZones {
		sizes := make([]int, len(zones))
		for i, z := range zones {
			sizes[i] = pl.zoneSize[z]
		}
		pl.zonePassByDC = append(pl.zonePassByDC, assignPasses(sizes, in.Replicas))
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
	pl.initialCounts = pl.countColumns(pl.initialCells)
	pl.insertNewNodes()
	if pl.unmetQuota == nil {
		pl.unmetQuota = pl.quotas()
	}
	return pl
}

// assignPasses returns the number of the round-robin pass that each position in an owner list
// belongs to, given the sizes of the datacenters or zones. Pass r has one position for each
// datacenter or zone that has more than r members. Once all members are used, each further position
// is its own pass.
func assignPasses(sizes []int, positions int) []int {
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

// countColumns returns how often each node occurs in each column of cells, indexed like
// pl.carryOver.
func (pl *planner) countColumns(cells []int) []int {
	counts := make([]int, pl.replicas*len(pl.members))
	for i, node := range cells {
		if node != emptyCell {
			counts[i%pl.replicas*len(pl.members)+node]++
		}
	}
	return counts
}

// prefixCounts converts per-column counts into cumulative counts for the prefix that ends at each
// column.
func (pl *planner) prefixCounts(counts []int) []int {
	sums := slices.Clone(counts)
	for idx := len(pl.members); idx < len(sums); idx++ {
		sums[idx] += sums[idx-len(pl.members)]
	}
	return sums
}

func (pl *planner) row(p int) []int { return pl.cells[p*pl.replicas : (p+1)*pl.replicas] }

// unmetQuotaAt returns a pointer to the number of cells that node still needs in column m.
func (pl *planner) unmetQuotaAt(m, node int) *int { return &pl.unmetQuota[m*len(pl.members)+node] }

// setCell sets column m of row p to node and updates the unfilled quotas. The old and new values
// may be hole.
func (pl *planner) setCell(p, m, node int) {
	cell := &pl.row(p)[m]
	if *cell != emptyCell {
		*pl.unmetQuotaAt(m, *cell)++
	}
	if *cell = node; node != emptyCell {
		*pl.unmetQuotaAt(m, node)--
	}
}

// conflicts reports whether node a in column x and node b in column y cannot be in the same row. A
// row may contain each node once, each datacenter once per round-robin pass over the datacenters,
// and each zone once per pass over its datacenter's zones (see assignPasses).
func (pl *planner) conflicts(x, a, y, b int) bool {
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

// interchangeable reports whether nodes a and b are interchangeable for the constraints on column
// m. Nodes are interchangeable if they are the same node, or if they share a datacenter or zone
// whose current round-robin pass (see assignPasses) began before column m.
func (pl *planner) interchangeable(m, a, b int) bool {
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

// fits reports whether node can replace the owner of column m in row p without violating the
// placement constraints (see conflicts).
func (pl *planner) fits(p, m, node int) bool {
	for x, other := range pl.row(p) {
		if x != m && pl.conflicts(m, node, x, other) {
			return false
		}
	}
	return true
}

// copyValidInitialCells copies pl.initialCells into the grid, omitting cells that violate the zone
// constraints because zones have changed.
func (pl *planner) copyValidInitialCells() {
	for p := range pl.partitions {
		for m := range pl.replicas {
			if node := pl.initialCells[p*pl.replicas+m]; node != emptyCell && pl.fits(p, m, node) {
				pl.setCell(p, m, node)
			}
		}
	}
}

// rowCost returns the data movement caused by giving partition p the owners in row. It is the
// number of new owners, each of which must stream the partition, summed over all replication
// factors. An empty cell counts as a new owner.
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

// previousColumn returns the column of node in row p of the previous layout, or pl.replicas if the
// node was not in that row.
func (pl *planner) previousColumn(p, node int) int {
	for m, other := range pl.previousCells[p*pl.replicas : (p+1)*pl.replicas] {
		if other == node {
			return m
		}
	}
	return pl.replicas
}
