package ring

import (
	"fmt"
	"maps"
	"slices"
)

// WarningKind is the type of a [Warning].
type WarningKind uint8

// Types of warning.
const (
	// FewMembers means that there are too few nodes for the replication factor.
	FewMembers WarningKind = iota
	// FewZones means that there are too few zones to place each replica in a different one.
	FewZones
	// Crowded means that the owners of some partition span fewer zones than they could.
	Crowded
	// UnmetWeight means that a node gets far fewer partitions than its weight calls for.
	UnmetWeight
	// AllOwnersChange means that a partition keeps none of its owners, so all of its replicas must
	// be transferred.
	AllOwnersChange
)

// String returns a short, searchable name for the kind, such as "few-zones".
func (k WarningKind) String() string {
	switch k {
	case FewMembers:
		return "few-members"
	case FewZones:
		return "few-zones"
	case Crowded:
		return "crowded"
	case UnmetWeight:
		return "unmet-weight"
	case AllOwnersChange:
		return "all-owners-change"
	}
	return "unknown"
}

// Warning describes a possibly unwanted effect of a rebalance.
type Warning struct {
	// Kind is the type of warning.
	Kind WarningKind
	// N is the replication factor to which the warning applies.
	N int
	// Node is the affected node, or zero if the warning is not about a single node.
	Node NodeID
	// Text is a one-line description, including the relevant numbers and any remedy.
	Text string
}

// weightTolerance is the fraction of its ideal share that a node may lack without a warning. A
// shortfall of less than one partition never causes a warning.
const weightTolerance = 0.1

// warnings returns the warnings for one entry of a rebalance preview. e is the epoch that would
// start the rebalance.
func (e *Epoch) warnings(v PreviewN) (warnings []Warning) {
	warn := func(kind WarningKind, node NodeID, format string, args ...any) {
		warnings = append(warnings, Warning{Kind: kind, N: v.N, Node: node, Text: fmt.Sprintf(format, args...)})
	}
	next := e.Next
	centers := v.Bucket.NextCenters
	for _, name := range slices.Sorted(maps.Keys(centers)) {
		if numNodes := next.NodesIn(name); numNodes < int(centers[name]) {
			warn(FewMembers, NodeID{},
				"N=%d places %d replicas in datacenter %q, which has only %d nodes: writes that require more than %d replicas will fail",
				v.N, centers[name], name, numNodes, len(e.nextPlacement(e.Column(v.Bucket.Bucket, 0)).ownerIndexes(0)))
		}
	}
	if centers == nil && v.N > next.replicas {
		warn(FewMembers, NodeID{},
			"N=%d, but each partition has only %d owners because the cluster has %d nodes: writes that require more than %d replicas will fail",
			v.N, next.replicas, len(next.members), next.replicas)
	}
	if zones := len(next.zoneSize); v.N > zones {
		warn(FewZones, NodeID{}, "N=%d, but the nodes span only %s: losing one zone can destroy more than one replica",
			v.N, formatZoneCount(zones))
	} else if name, replicas, zones := next.densestDatacenter(v.N, centers); replicas > zones {
		warn(FewZones, NodeID{},
			"N=%d places up to %d replicas in datacenter %q, whose nodes span only %s: losing one zone can destroy more than one replica",
			v.N, replicas, name, formatZoneCount(zones))
	}
	if z := v.Zones; z.Zones < z.Want {
		warn(Crowded, NodeID{},
			"the first %d owners of partition %d span only %s, although a better placement would span %d zones",
			z.Prefix, z.Partition, formatZoneCount(z.Zones), z.Want)
	}
	for _, c := range v.Nodes {
		if shortfall := c.Wanted - float64(c.After); shortfall >= 1 && shortfall > weightTolerance*c.Wanted {
			warn(UnmetWeight, c.ID,
				"node %v gets only %d of the %.0f partitions that its weight calls for, because a node holds at most one replica of a partition and replicas must be spread across zones",
				c.ID, c.After, c.Wanted)
		}
	}
	if first, count := v.fullyReplacedPartitions(); count > 0 {
		warn(AllOwnersChange, NodeID{},
			"%d partitions would have all their owners replaced (the first is partition %d): apply the changes in smaller steps so that each partition keeps at least one of its owners",
			count, first)
	}
	return warnings
}

func formatZoneCount(n int) string {
	if n == 1 {
		return "1 zone"
	}
	return fmt.Sprintf("%d zones", n)
}

// densestDatacenter returns the datacenter whose replica count most exceeds its number of zones.
// The replica counts come from centers or, if that is nil, from spreading n replicas evenly.
func (l *Layout) densestDatacenter(n int, centers Centers) (name string, replicas, zones int) {
	maxPerDC := assignRoundRobinPasses(l.dcSize, n)[n-1] + 1
	for d, dcZones := range l.dcZones {
		c := maxPerDC
		if centers != nil {
			c = int(centers[l.dcNames[d]])
		}
		if c = min(c, l.dcSize[d]); d == 0 || c-len(dcZones) > replicas-zones {
			name, replicas, zones = l.dcNames[d], c, len(dcZones)
		}
	}
	return name, replicas, zones
}

// fullyReplacedPartitions returns the first partition that keeps none of its owners, and the number
// of such partitions.
func (v PreviewN) fullyReplacedPartitions() (first, count int) {
	for _, m := range v.Moves {
		if slices.ContainsFunc(m.Pullers, func(id NodeID) bool { return slices.Contains(m.Sources, id) }) {
			continue
		}
		if count++; count == 1 {
			first = m.Partition
		}
	}
	return first, count
}
