package planner

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/ring"
)

// Disk is a node's report of its disk.
type Disk struct {
	// FreeKnown is true if FreeBytes and AvailableBytes are valid.
	FreeKnown bool
	FreeBytes uint64
	// AvailableBytes is the space that streaming may use for gained partitions. It is negative if that
	// much must be freed first.
	AvailableBytes int64
	// PausedForBytes is the space that the node's streaming needs for its next page, or 0 if it is not
	// paused.
	PausedForBytes uint64
	// Ratio is the number of bytes on disk for each logical byte.
	Ratio float64
	// Sizes holds the logical size of each partition, by replication group. It omits empty groups,
	// and is nil if the node did not report sizes.
	Sizes map[int][]uint64
}

func (d Disk) size(p, group int) uint64 {
	if sizes := d.Sizes[group]; p < len(sizes) {
		return sizes[p]
	}
	return 0
}

// StoredBytes returns the size on disk of the reported partitions.
func (d Disk) StoredBytes() uint64 {
	logical := uint64(0)
	for _, sizes := range d.Sizes {
		for _, size := range sizes {
			logical += size
		}
	}
	return uint64(float64(logical) * d.Ratio)
}

// NodeSpace compares the data that a node receives with its free space. All sizes are bytes on disk.
type NodeSpace struct {
	ID   ring.NodeID
	Name string
	Disk
	// Gains is true if the node has yet to stream partitions that it does not own. SizeUnknown is true
	// if no owner reported the size of some of them.
	Gains, SizeUnknown bool
	// IncomingBytes is the data that the node lacks in those partitions. IncomingByGroup divides it by
	// replication group.
	IncomingBytes   uint64
	IncomingByGroup map[int]uint64
	// BacklogBytes is the data that the node lacks in the partitions that it keeps.
	BacklogBytes uint64
	// OutgoingBytes is the data that the node drops after the commit.
	OutgoingBytes uint64
	// MissingBytes is the additional free space that the node needs before the rebalance may commit.
	MissingBytes uint64
}

// MissingToCatchUp returns the additional free space that the node needs to hold all of its data.
func (n NodeSpace) MissingToCatchUp() uint64 { return n.missingFor(n.IncomingBytes + n.BacklogBytes) }

func (n NodeSpace) missingFor(bytes uint64) uint64 {
	if !n.FreeKnown || bytes == 0 {
		return 0
	}
	return uint64(max(int64(bytes)-n.AvailableBytes, 0))
}

// Space describes the disks of the members of an epoch's target layout, sorted by name.
type Space []NodeSpace

// Node returns the entry of a node, or the zero value if it has none.
func (s Space) Node(id ring.NodeID) NodeSpace {
	for _, n := range s {
		if n.ID == id {
			return n
		}
	}
	return NodeSpace{}
}

// SpaceInput is the input of EstimateSpace.
type SpaceInput struct {
	// Epoch is a planned or current epoch, and Quorums holds the settings of the buckets in it.
	Epoch   *ring.Epoch
	Quorums []ring.Quorums
	// Disks holds the reports of the nodes that sent one.
	Disks map[ring.NodeID]Disk
	// Streamed is ring.Facts.Complete, or nil if the rebalance has not begun.
	Streamed func(node ring.NodeID, p, group int, origin uint64) bool
	Name     func(ring.NodeID) string
}

// EstimateSpace computes the disk usage of a rebalance at its peak: a node receives all of its new
// partitions before it may drop any. Unknown amounts count as fitting.
func EstimateSpace(in SpaceInput) Space {
	e := in.Epoch
	members := cmp.Or(e.Next, e.Base).Members()
	space := make(Space, len(members))
	nodes := make(map[ring.NodeID]*NodeSpace, len(members))
	for i, m := range members {
		space[i] = NodeSpace{ID: m.ID, Name: in.Name(m.ID), Disk: in.Disks[m.ID], IncomingByGroup: map[int]uint64{}}
		nodes[m.ID] = &space[i]
	}
	ratio := medianRatio(in.Disks)
	seen := make(map[int]bool)
	for _, q := range in.Quorums {
		if seen[q.N] {
			continue
		}
		seen[q.N] = true
		for p := range e.Partitions() {
			in.addPartition(nodes, p, q.N, ratio)
		}
	}
	for _, n := range nodes {
		if n.Gains {
			n.MissingBytes = max(n.missingFor(n.IncomingBytes), n.PausedForBytes)
		}
	}
	in.excuseShrinkingNodes(nodes)
	slices.SortFunc(space, func(a, b NodeSpace) int { return cmp.Or(cmp.Compare(a.Name, b.Name), a.ID.Compare(b.ID)) })
	return space
}

// addPartition adds one partition to the totals of its current and future owners. The partition's
// size is that of its largest replica, because a full node can lack any amount of data.
func (in SpaceInput) addPartition(nodes map[ring.NodeID]*NodeSpace, p, group int, ratio float64) {
	owners, next := in.Epoch.Owners(p, group), in.Epoch.NextOwners(p, group)
	onDisk := func(logical uint64) uint64 { return uint64(float64(logical) * ratio) }
	size, known := uint64(0), false
	for _, id := range owners {
		disk := in.Disks[id]
		size = max(size, disk.size(p, group))
		known = known || disk.Sizes != nil
		if n := nodes[id]; n != nil && !slices.Contains(next, id) {
			n.OutgoingBytes += onDisk(disk.size(p, group))
		}
	}
	for _, id := range next {
		n := nodes[id]
		lacking := onDisk(size - min(size, n.size(p, group)))
		switch {
		case slices.Contains(owners, id):
			n.BacklogBytes += lacking
		case in.Streamed == nil || !in.Streamed(id, p, group, in.Epoch.NextOrigin(p, group)):
			n.Gains = true
			n.SizeUnknown = n.SizeUnknown || !known
			n.IncomingBytes += lacking
			n.IncomingByGroup[group] += lacking
		}
	}
}

// medianRatio returns the typical Disk.Ratio of the nodes that hold data. A receiver may have no data
// from which to derive a ratio, and a node that has just deleted data has an inflated one.
func medianRatio(disks map[ring.NodeID]Disk) float64 {
	var ratios []float64
	for _, d := range disks {
		if len(d.Sizes) > 0 && d.Ratio > 0 {
			ratios = append(ratios, d.Ratio)
		}
	}
	if len(ratios) == 0 {
		return 1
	}
	slices.Sort(ratios)
	return ratios[len(ratios)/2]
}

// excuseShrinkingNodes lets a full cluster grow although a join can also move a few partitions between
// old nodes. A node that drops more than it receives can receive after the commit, provided that the
// other owners suffice to commit.
func (in SpaceInput) excuseShrinkingNodes(nodes map[ring.NodeID]*NodeSpace) {
	e := in.Epoch
	if !e.Joint() || len(e.Next.Members()) <= len(e.Base.Members()) {
		return
	}
	excused := make(map[ring.NodeID]bool)
	for id, n := range nodes {
		if n.MissingBytes > 0 && n.OutgoingBytes >= n.IncomingBytes && n.OutgoingBytes > 0 {
			excused[id] = true
		}
	}
	withoutExcused := ring.Facts{
		Epoch: func(ring.NodeID) uint64 { return e.Number },
		Complete: func(id ring.NodeID, p, group int, origin uint64) bool {
			if !excused[id] || nodes[id].IncomingByGroup[group] == 0 || slices.Contains(e.Owners(p, group), id) {
				return true
			}
			return in.Streamed != nil && in.Streamed(id, p, group, origin)
		},
	}
	blocks := func(q ring.Quorums) bool { return len(e.MayCommit(q, withoutExcused)) > 0 }
	if len(excused) == 0 || slices.ContainsFunc(in.Quorums, blocks) {
		return
	}
	for id := range excused {
		nodes[id].MissingBytes = 0
	}
}
