package ring

import "slices"

// layoutDiff compares the owner sets of two layouts. A node that changes datacenter counts as a
// different node, because its move changes the majorities of both datacenters even if the owners
// stay the same.
type layoutDiff struct {
	a, b *Layout // the old and the new layout
	// memberIndexInB maps a member index in a to the same node's index in b. A node that left the
	// ring or changed datacenter gets an index that no member of b has.
	memberIndexInB   []int
	unmatchedMembers []int // scratch space: members seen in only one of the two compared owner lists
}

// compareLayouts matches the members of the old layout a with those of the new layout b, so that
// their owner lists can be compared.
func compareLayouts(a, b *Layout) *layoutDiff {
	d := &layoutDiff{
		a: a, b: b, memberIndexInB: make([]int, len(a.members)), unmatchedMembers: make([]int, 0, 2*MaxReplicas),
	}
	common := make([][2]int, 0, len(a.members)) // old and new datacenter index of each node in both layouts
	for i, m := range a.members {
		j, ok := b.memberIndex(m.ID)
		if d.memberIndexInB[i] = j; !ok {
			d.memberIndexInB[i] = len(b.members) + i
			continue
		}
		common = append(common, [2]int{a.memberDC(i), b.memberDC(j)})
	}
	sameDC := matchDatacenters(a.dcNames, b.dcNames, common)
	for i, j := range d.memberIndexInB {
		if j < len(b.members) && !sameDC[[2]int{a.memberDC(i), b.memberDC(j)}] {
			d.memberIndexInB[i] = len(b.members) + i
		}
	}
	return d
}

// matchDatacenters reports which old and new datacenters are the same. old and next list the
// datacenter names of two layouts. pairs holds the old and new datacenter index of each node that
// is in both layouts, and the result has an entry for each pair.
//
// Two datacenters are the same if their names are equal. They are also the same after a rename: the
// new name is not in old, and exactly the same nodes belong to both.
func matchDatacenters(old, next []string, pairs [][2]int) map[[2]int]bool {
	same := make(map[[2]int]bool)
	for _, pair := range pairs {
		if _, known := same[pair]; known {
			continue
		}
		same[pair] = old[pair[0]] == next[pair[1]] || !slices.Contains(old, next[pair[1]]) &&
			!slices.ContainsFunc(pairs, func(o [2]int) bool {
				return o != pair && (o[0] == pair[0] || o[1] == pair[1])
			})
	}
	return same
}

// ownersDifferByN compares partition pa of the old layout with partition pb of the new layout.
// differs[N-1] is true if their first N owners differ. The owners are compared as sets, because
// quorums do not depend on order.
func (d *layoutDiff) ownersDifferByN(pa, pb int) (differs [MaxReplicas]bool) {
	a, b := d.a.ownerIndexes(pa), d.b.ownerIndexes(pb)
	d.unmatchedMembers = d.unmatchedMembers[:0]
	for i := range MaxReplicas {
		if i < len(a) {
			d.toggleUnmatched(d.memberIndexInB[a[i]])
		}
		if i < len(b) {
			d.toggleUnmatched(int(b[i]))
		}
		differs[i] = len(d.unmatchedMembers) > 0
	}
	return differs
}

// setsDiffer reports whether two lists of member indexes, one from each layout, contain different
// nodes.
func (d *layoutDiff) setsDiffer(a, b []uint16) bool {
	d.unmatchedMembers = d.unmatchedMembers[:0]
	for _, m := range a {
		d.toggleUnmatched(d.memberIndexInB[m])
	}
	for _, m := range b {
		d.toggleUnmatched(int(m))
	}
	return len(d.unmatchedMembers) > 0
}

// toggleUnmatched adds member to d.unmatchedMembers, or removes it if it is already there. After a call
// for every member of two owner lists, d.unmatchedMembers holds the members that are in only one list.
func (d *layoutDiff) toggleUnmatched(member int) {
	for i, other := range d.unmatchedMembers {
		if other == member {
			d.unmatchedMembers[i] = d.unmatchedMembers[len(d.unmatchedMembers)-1]
			d.unmatchedMembers = d.unmatchedMembers[:len(d.unmatchedMembers)-1]
			return
		}
	}
	d.unmatchedMembers = append(d.unmatchedMembers, member)
}
