package console

import (
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/ring"
)

// maxCells is the maximum number of grid cells in a ringMap. If the ring has more partitions, each
// cell represents several adjacent partitions.
const maxCells = 4096

// The states that a partition's cell in a ringMap can show, from best to worst.
const (
	cellHealthy     = iota
	cellRebalancing // a rebalance is changing the owners
	cellDegraded    // a minority of the owners is unavailable
	cellUnavailable // at least half of the owners are unavailable
	numCellStates
)

// cellLegend holds the legend entry of each state.
var cellLegend = [numCellStates]badge{
	{classOK, "healthy"}, {"move", "rebalancing"}, {classWarning, "degraded: owner unavailable"},
	{classCritical, "too few available owners for a quorum"},
}

// ringMap is an SVG grid of all partitions, laid out row by row. It has one SVG path for each
// partition state, and separate paths for the partitions of the selected node. Each cell is 10
// units wide and represents PerCell adjacent partitions.
type ringMap struct {
	Columns, Rows, PerCell int
	Width, Height          int
	Kinds                  []partitionStateLayer // one layer for each partition state
	// Owned is the number of partitions that the selected node owns. Chosen is the SVG path of that
	// node's healthy cells, and Framed is the SVG path that outlines its remaining cells.
	Owned          int
	Chosen, Framed string
	// Picked is the cell of the selected partition, or nil if none is selected.
	Picked *point
}

// point is a position in a ringMap, in SVG units.
type point struct{ X, Y int }

// partitionStateLayer holds the legend entry, the partition count and the SVG path of one partition state.
type partitionStateLayer struct {
	badge
	Partitions int
	Path       string
}

// cellShapes holds the SVG path of each state, relative to the top left corner of a cell: a square,
// a small square, a triangle and a cross.
var cellShapes = [numCellStates]string{"h8v8h-8z", "m2 2h4v4h-4z", "m0 8h8l-4-8z",
	"h2l2 3 2-3h2l-3 4 3 4h-2l-2-3-2 3h-2l3-4z"}

// partitionState returns the state of partition p in a replication group. The function up reports
// whether a node is available.
func partitionState(e *ring.Epoch, p, group int, up func(client.NodeID) bool) int {
	kind := cellHealthy
	if e.Joint() && e.Moves(p, group) {
		kind = cellRebalancing
	}
	for _, owners := range [][]client.NodeID{e.Owners(p, group), e.NextOwners(p, group)} {
		down := 0
		for _, id := range owners {
			if !up(id) {
				down++
			}
		}
		switch {
		case 2*down >= len(owners) && down > 0:
			kind = cellUnavailable
		case down > 0:
			kind = max(kind, cellDegraded)
		}
	}
	return kind
}

// newRingMap draws the partitions of a replication group.
func newRingMap(e *ring.Epoch, group int, up func(client.NodeID) bool, chosen client.NodeID) ringMap {
	q := e.Partitions()
	m := ringMap{PerCell: max(q/maxCells, 1)}
	cells := q / m.PerCell
	m.Columns = 16
	for m.Columns*m.Columns < cells { // both are powers of two
		m.Columns *= 2
	}
	m.Rows = (cells + m.Columns - 1) / m.Columns
	m.Width, m.Height = m.Columns*10, m.Rows*10
	var paths [numCellStates]strings.Builder
	var counts [numCellStates]int
	var healthy, framed strings.Builder
	for cell := range cells {
		worst, owned := cellHealthy, false
		for p := cell * m.PerCell; p < (cell+1)*m.PerCell; p++ {
			kind := partitionState(e, p, group, up)
			counts[kind]++
			worst = max(worst, kind)
			if !chosen.IsZero() &&
				(slices.Contains(e.Owners(p, group), chosen) || slices.Contains(e.NextOwners(p, group), chosen)) {
				m.Owned++
				owned = true
			}
		}
		x, y := cell%m.Columns*10, cell/m.Columns*10
		into := &paths[worst]
		if owned && worst == cellHealthy {
			into = &healthy
		} else if owned {
			fmt.Fprintf(&framed, "M%d %dh10v10h-10z", x, y)
		}
		fmt.Fprintf(into, "M%d %d%s", x+1, y+1, cellShapes[worst])
	}
	for kind := range paths {
		m.Kinds = append(m.Kinds, partitionStateLayer{cellLegend[kind], counts[kind], paths[kind].String()})
	}
	m.Chosen, m.Framed = healthy.String(), framed.String()
	return m
}

// selectPartition marks the cell of a partition.
func (m *ringMap) selectPartition(p int) {
	cell := p / m.PerCell
	m.Picked = &point{cell % m.Columns * 10, cell / m.Columns * 10}
}
