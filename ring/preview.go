package ring

import (
	"slices"
)

// Preview describes the effects of a proposed rebalance, both for operators to review and for the
// code that executes it. If the rebalance splits partitions, all partition numbers are those after
// the split.
type Preview struct {
	// Partitions is the number of partitions after the rebalance.
	Partitions int
	// ByN has one entry per replication factor in ascending order, followed by one entry for each
	// bucket whose replication has been or will be changed.
	ByN []PreviewN
	// Warnings lists possibly unwanted effects, ordered by replication factor and then by kind.
	Warnings []Warning
}

// PreviewN describes how a rebalance affects the buckets with one replication factor.
type PreviewN struct {
	// N is the replication factor after the rebalance.
	N int
	// Group is the number of the replication group during the rebalance.
	Group int
	// Bucket is set if the entry covers a single bucket, whose replication has been or will be
	// changed. It is zero if the entry covers all buckets that have had replication factor N since
	// their creation.
	Bucket Resized
	// Nodes lists the members of both layouts, sorted by ID.
	Nodes []NodeChange
	// Moves lists the partitions whose owners change, in ascending order.
	Moves []PartitionMove
	// Zones describes how well the new layout spreads replicas across zones.
	Zones ZoneSpread
}

// NodeChange describes how a rebalance affects one node.
type NodeChange struct {
	// ID is the node's ID.
	ID NodeID
	// Before and After are the numbers of partitions that the node owns before and after the
	// rebalance.
	Before, After int
	// ShareBefore and ShareAfter are the corresponding fractions of all partition replicas.
	ShareBefore, ShareAfter float64
	// Wanted is the node's ideal number of partitions, in proportion to its weight. It is 0 if the
	// node is leaving.
	Wanted float64
	// Pull is the number of partitions that the node must stream, and New is how many of them it
	// does not yet own. When a partition's owner set changes, even the owners that stay stream it,
	// to ensure that their replicas are complete. Pull can therefore exceed New.
	Pull, New int
}

// PartitionMove describes a partition that a rebalance would move.
type PartitionMove struct {
	// Partition is the partition number.
	Partition int
	// Sources and Pullers are the ordered owners before and after the rebalance. [Epoch.Pull]
	// determines how many sources each node in Pullers must stream from. The caller must not modify
	// the slices.
	Sources, Pullers []NodeID
}

// ZoneSpread describes the worst zone diversity in a layout. It considers the first 1, 2, ..., N
// owners of every partition.
type ZoneSpread struct {
	// Partition is the number of the worst-spread partition. Prefix is a number of owners, counted
	// from the start of its owner list, at which the spread is worst. If every partition is spread
	// optimally, Partition is 0 and Prefix is N.
	Partition, Prefix int
	// Zones is the number of distinct zones among those owners, and Want is the best possible
	// number.
	Zones, Want int
}

// Preview describes the effects of a rebalance to the layout next, without starting it. resizes
// lists the buckets whose replication would change. The result covers those buckets and the given
// replication groups, which may be in any order. Preview returns the same errors as [Epoch.Begin].
func (e *Epoch) Preview(next *Layout, groups []int, resizes ...Resize) (*Preview, error) {
	j, err := e.Begin(next, resizes...)
	if err != nil {
		return nil, err
	}
	requested := make([]bool, j.Columns()+1)
	for _, c := range groups {
		requested[min(max(c, 1), j.Columns())] = true
	}
	for _, r := range resizes {
		requested[j.Column(r.Bucket, r.Made)] = true
	}
	v := &Preview{Partitions: j.Partitions()}
	for c, ok := range requested {
		if ok {
			n := j.NextReplicas(c)
			entry := PreviewN{N: n, Group: c, Nodes: j.nodeChanges(c), Moves: j.partitionMoves(c),
				Zones: j.nextPlacement(c).zoneSpread()}
			entry.Bucket, _ = j.Resized(c)
			v.ByN = append(v.ByN, entry)
			v.Warnings = append(v.Warnings, j.warnings(entry)...)
		}
	}
	return v, nil
}

// nodeChanges returns how the rebalance in progress changes each node's share of a replication
// group. The result covers the members of both layouts and is sorted by node ID.
func (e *Epoch) nodeChanges(group int) []NodeChange {
	nodes := make([]NodeChange, 0, len(e.Next.members)+1)
	for _, m := range e.Next.members {
		nodes = append(nodes, NodeChange{ID: m.ID})
	}
	for _, m := range e.Base.members {
		if _, stays := e.Next.memberIndex(m.ID); !stays {
			nodes = append(nodes, NodeChange{ID: m.ID})
		}
	}
	slices.SortFunc(nodes, func(a, b NodeChange) int { return a.ID.Compare(b.ID) })
	e.fillPartitionCounts(nodes, group)
	before := float64(max(1, e.Partitions()*len(e.Owners(0, group))))
	after := float64(max(1, e.Partitions()*len(e.NextOwners(0, group))))
	wanted := e.nextPlacement(group).idealShares()
	for i := range nodes {
		nodes[i].ShareBefore, nodes[i].ShareAfter = float64(nodes[i].Before)/before, float64(nodes[i].After)/after
		if m, ok := e.Next.memberIndex(nodes[i].ID); ok {
			nodes[i].Wanted = wanted[m]
		}
	}
	return nodes
}

// idealShares returns each member's ideal number of partitions, in proportion to its weight. If
// replica counts are set per datacenter, weights are compared only within a datacenter.
func (s placement) idealShares() []float64 {
	l := s.layout
	quota, quotaIndex := []int{min(s.n, l.replicas)}, func(int) int { return 0 }
	if s.byDC != nil {
		quota, quotaIndex = s.byDC.replicasPerDC, func(m int) int { return int(l.zoneDC[l.memberZone[m]]) }
	}
	total, out := make([]float64, len(quota)), make([]float64, len(l.members))
	for m := range l.members {
		total[quotaIndex(m)] += float64(l.members[m].Weight)
	}
	for m := range l.members {
		out[m] = float64(l.Partitions()*quota[quotaIndex(m)]) * float64(l.members[m].Weight) / total[quotaIndex(m)]
	}
	return out
}

// fillPartitionCounts counts the partitions that each node owns before and after the rebalance, and
// those that it must stream. It stores the counts in nodes, which must list the members of both
// layouts sorted by ID.
func (e *Epoch) fillPartitionCounts(nodes []NodeChange, group int) {
	nodeIndexes := func(l *Layout) []int {
		indexes := make([]int, len(l.members))
		for i, m := range l.members {
			indexes[i], _ = slices.BinarySearchFunc(nodes, m.ID,
				func(c NodeChange, id NodeID) int { return c.ID.Compare(id) })
		}
		return indexes
	}
	inBase, inNext := nodeIndexes(e.Base), nodeIndexes(e.Next)
	base, next := e.basePlacement(group), e.nextPlacement(group)
	for p := range e.Partitions() {
		old := base.ownerIndexes(e.basePartition(p))
		for _, o := range old {
			nodes[inBase[o]].Before++
		}
		for _, o := range next.ownerIndexes(p) {
			node := &nodes[inNext[o]]
			node.After++
			if !e.Moves(p, group) {
				continue
			}
			node.Pull++
			if !slices.ContainsFunc(old, func(b uint16) bool { return inBase[b] == inNext[o] }) {
				node.New++
			}
		}
	}
}

// partitionMoves returns the old and new owners of each partition that is being rebalanced in a
// replication group.
func (e *Epoch) partitionMoves(group int) (moves []PartitionMove) {
	for p := range e.Partitions() {
		if e.Moves(p, group) {
			moves = append(moves, PartitionMove{Partition: p, Sources: e.Owners(p, group),
				Pullers: e.NextOwners(p, group)})
		}
	}
	return moves
}

// zoneSpread finds the worst zone diversity in the placement. For each prefix of each owner list,
// it compares the number of zones used with the number possible in the same datacenters. It returns
// the prefix with the largest shortfall.
func (s placement) zoneSpread() ZoneSpread {
	l := s.layout
	worst := ZoneSpread{Prefix: len(s.ownerIndexes(0))}
	seen := make([]int, len(l.zoneSize)) // seen[z] == p+1 if zone z was already counted for partition p
	replicas := make([]int, len(l.dcSize))
	for p := range l.Partitions() {
		clear(replicas)
		zones, want := 0, 0
		for i, o := range s.ownerIndexes(p) {
			z := l.memberZone[o]
			if seen[z] != p+1 {
				seen[z] = p + 1
				zones++
			}
			d := l.zoneDC[z]
			if replicas[d]++; replicas[d] <= len(l.dcZones[d]) {
				want++
			}
			if want-zones > worst.Want-worst.Zones {
				worst = ZoneSpread{Partition: p, Prefix: i + 1, Zones: zones, Want: want}
			}
		}
		if p == 0 && worst.Zones == worst.Want {
			worst.Zones, worst.Want = zones, want
		}
	}
	return worst
}
