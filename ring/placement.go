package ring

import (
	"slices"
	"sync/atomic"
)

// placement selects the owners of a replication group in one layout. A replication group is a set
// of buckets that share owners (see Epoch.Columns). All of an epoch's owner lookups go through a
// placement. Normally, a partition's owners are the first n nodes of its owner list. If replica
// counts are set per datacenter, each datacenter instead supplies its first nodes in the preference
// list.
type placement struct {
	layout *Layout
	n      int          // replication factor
	byDC   *dcPlacement // nil unless replica counts are set per datacenter
}

// dcPlacement caches the owners and eligible coordinators of each partition for a placement with
// per-datacenter replica counts. Like Layout.preferenceCache, it is filled lazily.
type dcPlacement struct {
	replicasPerDC    []int                        // owners per datacenter, capped at its number of nodes
	numOwningMembers int                          // number of members that appear in some owner list
	owners           []atomic.Pointer[memberList] // cached owners of each partition
	coordinators     []atomic.Pointer[memberList] // cached owners and fallbacks of each partition
}

// memberList is a list of nodes, both as member indexes and as IDs.
type memberList struct {
	indexes []uint16 // indexes into Layout.members
	ids     []NodeID
}

// newPlacement returns the placement of n replicas in l. centers optionally gives the replica count
// for each datacenter. If none of those datacenters has a node, centers is ignored, because the
// data would otherwise have no owner.
func newPlacement(l *Layout, n int, centers Centers) placement {
	if !slices.ContainsFunc(l.dcNames, func(name string) bool { return centers[name] > 0 }) {
		return placement{layout: l, n: n}
	}
	p := &dcPlacement{
		replicasPerDC: make([]int, len(l.dcNames)),
		owners:        make([]atomic.Pointer[memberList], l.Partitions()),
		coordinators:  make([]atomic.Pointer[memberList], l.Partitions()),
	}
	for d, name := range l.dcNames {
		p.replicasPerDC[d] = min(int(centers[name]), l.dcSize[d])
	}
	listed := make([]bool, len(l.members))
	for _, m := range l.owners {
		if !listed[m] {
			listed[m] = true
			p.numOwningMembers++
		}
	}
	return placement{l, n, p}
}

// ownerIndexes returns the owners of partition p as member indexes.
func (s placement) ownerIndexes(p int) []uint16 {
	if s.byDC == nil {
		return s.layout.ownerIndexes(p)[:min(s.n, s.layout.replicas)]
	}
	return s.selectOwners(p).indexes
}

// owners returns the owners of partition p. The caller must not modify the slice.
func (s placement) owners(p int) []NodeID {
	if s.byDC == nil {
		return s.layout.Owners(p, s.n)
	}
	return s.selectOwners(p).ids
}

// selectOwners returns the first nodes of each datacenter in partition p's preference list, up to
// that datacenter's replica count. The result is cached and must not be modified.
func (s placement) selectOwners(p int) *memberList {
	if cached := s.byDC.owners[p].Load(); cached != nil {
		return cached
	}
	owners := s.layout.newMemberList(s.layout.firstNodesPerDC(p, s.byDC.replicasPerDC, s.byDC.numOwningMembers))
	s.byDC.owners[p].Store(owners)
	return owners
}

// coordinators returns the eligible coordinators of partition p: its owners, followed by their
// fallbacks. With per-datacenter replica counts, each datacenter has as many fallbacks as owners,
// if it has enough nodes. Datacenters without owners have no fallbacks, so they never store the
// data, even temporarily. The caller must not modify the slice.
func (s placement) coordinators(p int) []NodeID {
	if s.byDC == nil {
		return s.layout.Guardians(p, s.n)
	}
	if cached := s.byDC.coordinators[p].Load(); cached != nil {
		return cached.ids
	}
	quota := make([]int, len(s.byDC.replicasPerDC))
	for d, n := range s.byDC.replicasPerDC {
		quota[d] = min(2*n, s.layout.dcSize[d])
	}
	list := slices.Clone(s.ownerIndexes(p))
	for _, m := range s.layout.firstNodesPerDC(p, quota, s.byDC.numOwningMembers) {
		if !slices.Contains(list, m) {
			list = append(list, m)
		}
	}
	coordinators := s.layout.newMemberList(list)
	s.byDC.coordinators[p].Store(coordinators)
	return coordinators.ids
}

// preferenceList returns every member once: first the eligible coordinators, then the rest of the
// preference list. The caller owns the slice.
func (s placement) preferenceList(p int) []NodeID {
	all := s.layout.Preference(p)
	if s.byDC == nil {
		return all
	}
	out := slices.Clone(s.coordinators(p))
	for _, id := range all {
		if !slices.Contains(out[:len(s.coordinators(p))], id) {
			out = append(out, id)
		}
	}
	return out
}

func (l *Layout) newMemberList(members []uint16) *memberList {
	return &memberList{members, l.nodeIDs(members)}
}
