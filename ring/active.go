package ring

import "slices"

// Guardians returns the eligible coordinators (the owners and their fallbacks) of partition p in
// the current layout, Base; see [Layout.Guardians].
func (e *Epoch) Guardians(p, group int) []NodeID {
	return e.basePlacement(group).coordinators(e.basePartition(p))
}

// NextGuardians is like [Epoch.Guardians], but for Next, the target layout of a rebalance. If no
// rebalance is in progress, it equals Guardians.
func (e *Epoch) NextGuardians(p, group int) []NodeID { return e.nextPlacement(group).coordinators(p) }

// IsOwner reports whether id owns partition p for the given replication group, either in the
// current layout (Base) or in the target layout of a rebalance (Next).
func (e *Epoch) IsOwner(p, group int, id NodeID) bool {
	return slices.Contains(e.Owners(p, group), id) || e.Joint() && slices.Contains(e.NextOwners(p, group), id)
}

// IsGuardian reports whether id is an eligible coordinator of partition p for the given replication
// group in the current layout (Base) or in the target layout of a rebalance (Next).
func (e *Epoch) IsGuardian(p, group int, id NodeID) bool {
	return slices.Contains(e.Guardians(p, group), id) || e.Joint() && slices.Contains(e.NextGuardians(p, group), id)
}

// Shares reports whether nodes a and b both own partition p in the same layout (Base or Next), and
// should therefore have the same data. A node that owns it only in Base shares nothing with one
// that owns it only in Next.
func (e *Epoch) Shares(p, group int, a, b NodeID) bool {
	both := func(owners []NodeID) bool { return slices.Contains(owners, a) && slices.Contains(owners, b) }
	return both(e.Owners(p, group)) || e.Joint() && both(e.NextOwners(p, group))
}

// ActiveOwners returns the union of partition p's owners in the current layout (Base) and the
// target layout of a rebalance (Next). Owners in both layouts come first. Owners only in Base come
// second, because they also have the data. Owners only in Next come last, because they may not have
// streamed the data yet. If no rebalance is in progress, it equals [Epoch.Owners]. The caller must
// not modify the slice.
func (e *Epoch) ActiveOwners(p, group int) []NodeID {
	base := e.Owners(p, group)
	if !e.Joint() {
		return base
	}
	next := e.NextOwners(p, group)
	out := make([]NodeID, 0, len(base)+len(next))
	for _, both := range []bool{true, false} {
		for _, id := range base {
			if slices.Contains(next, id) == both {
				out = append(out, id)
			}
		}
	}
	for _, id := range next {
		if !slices.Contains(base, id) {
			out = append(out, id)
		}
	}
	return out
}

// Preference returns the preference list of partition p, in which every member appears once. During
// a rebalance, it lists the [Epoch.ActiveOwners] first, then the other nodes of the old layout
// (Base), then those of the new layout (Next). The caller owns the slice. Preference walks the
// whole ring, so the request path should use [Epoch.Guardians], which returns only the owners and
// their fallbacks.
func (e *Epoch) Preference(p, group int) []NodeID {
	if !e.Joint() {
		return e.basePlacement(group).preferenceList(p)
	}
	out := slices.Clone(e.ActiveOwners(p, group))
	seen := make(map[NodeID]bool, len(out))
	for _, id := range out {
		seen[id] = true
	}
	for _, list := range [][]NodeID{e.basePlacement(group).preferenceList(e.basePartition(p)),
		e.nextPlacement(group).preferenceList(p)} {
		for _, id := range list {
			if !seen[id] {
				seen[id] = true
				out = append(out, id)
			}
		}
	}
	return out
}
