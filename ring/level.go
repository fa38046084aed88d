package ring

import "slices"

// Consistency levels that can be used for R or W in place of a replica count. The first three are
// datacenter-aware. Majority and All depend on the bucket's replication factor. While that factor
// is being changed, they can mean different counts in the old and new layouts.
const (
	// LocalOne is one owner in the datacenter of the coordinator.
	LocalOne = -1 - iota
	// LocalQuorum is a majority of the owners in the datacenter of the coordinator.
	LocalQuorum
	// EachQuorum is a majority of the owners in every datacenter that has any.
	EachQuorum
	// Majority is a majority of the N owners, regardless of datacenter.
	Majority
	// All is all N owners.
	All
)

// IsPerDatacenter reports whether an R or W level is datacenter-aware.
func IsPerDatacenter(level int) bool { return level < 0 && level >= EachQuorum }

// IsLocal reports whether an R or W level applies only to the coordinator's datacenter.
func IsLocal(level int) bool { return level == LocalOne || level == LocalQuorum }

// RequiredResponses returns the number of responses that an R or W level requires. owners is the
// number of owners in one datacenter for a datacenter-aware level, and the replication factor
// otherwise. A numeric level can exceed owners after the replication factor is lowered. Such a
// level requires all owners.
func RequiredResponses(level, owners int) int {
	switch {
	case level >= 0:
		return min(level, owners)
	case level == LocalOne:
		return 1
	case level == All:
		return owners
	}
	return owners/2 + 1
}

// Group holds the owners of a partition in one datacenter.
type Group struct {
	// Datacenter is the name of the datacenter.
	Datacenter string
	// Owners lists the partition's owners in this datacenter, in preference order.
	Owners []NodeID
}

// ownersByDC returns the owners of partition p grouped by datacenter, sorted by datacenter name.
func (s placement) ownersByDC(p int) []Group {
	l, owners := s.layout, s.owners(p)
	groups := make([]Group, 0, len(l.dcNames))
	for d, name := range l.dcNames {
		var dcOwners []NodeID
		for i, o := range s.ownerIndexes(p) {
			if int(l.zoneDC[l.memberZone[o]]) == d {
				dcOwners = append(dcOwners, owners[i])
			}
		}
		if len(dcOwners) > 0 {
			groups = append(groups, Group{name, dcOwners})
		}
	}
	return groups
}

// DatacenterOf returns the datacenter of a node and reports whether the node is a member.
func (l *Layout) DatacenterOf(id NodeID) (name string, member bool) {
	i, member := l.memberIndex(id)
	if !member {
		return "", false
	}
	return l.dcNames[l.zoneDC[l.memberZone[i]]], true
}

// Datacenters returns the sorted names of all datacenters. The caller must not modify the slice.
func (l *Layout) Datacenters() []string { return l.dcNames }

// NodesIn returns the number of members in a datacenter.
func (l *Layout) NodesIn(datacenter string) int {
	if d, ok := slices.BinarySearch(l.dcNames, datacenter); ok {
		return l.dcSize[d]
	}
	return 0
}

// Groups returns the current owners of partition p, grouped by datacenter. The group argument is a
// replication group number, and is unrelated to the [Group] type.
func (e *Epoch) Groups(p, group int) []Group {
	return e.basePlacement(group).ownersByDC(e.basePartition(p))
}

// NextGroups returns the owners that partition p will have after the current rebalance, grouped by
// datacenter.
func (e *Epoch) NextGroups(p, group int) []Group { return e.nextPlacement(group).ownersByDC(p) }

// DatacenterOf returns the datacenter of a node and reports whether the node is a member of e.Base
// or e.Next. If the node is in both layouts, Next takes precedence.
func (e *Epoch) DatacenterOf(id NodeID) (name string, member bool) {
	if name, member = e.partitioningLayout().DatacenterOf(id); member {
		return name, true
	}
	return e.Base.DatacenterOf(id)
}
