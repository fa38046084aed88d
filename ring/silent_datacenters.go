package ring

import "slices"

// unchangedDatacenters returns the owners of partition p in the datacenters that a rebalance can do without.
//
// A datacenter whose owners stay the same has the same local quorums in both layouts. It may therefore keep
// serving at the old epoch, and its writes remain on its own majority. That argument fails if the partition
// enters or leaves a datacenter, because the others must then pass on or inherit that datacenter's writes.
func (e *Epoch) unchangedDatacenters(p, group int) (owners []NodeID) {
	before, after := e.Groups(p, group), e.NextGroups(p, group)
	if !slices.EqualFunc(before, after, func(a, b Group) bool { return a.Datacenter == b.Datacenter }) {
		return nil
	}
	for i, g := range before {
		if len(g.Owners) == len(after[i].Owners) && containsAll(after[i].Owners, g.Owners) {
			owners = append(owners, g.Owners...)
		}
	}
	return owners
}

func containsAll(set, ids []NodeID) bool {
	return !slices.ContainsFunc(ids, func(id NodeID) bool { return !slices.Contains(set, id) })
}

// commitRequirements returns the old owners that must know of the rebalance before it commits, and the new owners
// that must have streamed partition p. isDown may be nil.
func (e *Epoch) commitRequirements(p int, q Quorums, isDown func(NodeID) bool) (fenced, streamed []ownerRequirement) {
	fenced, streamed = e.oldOwnerRequirements(p, q), e.streamRequirements(p, q)
	if isDown == nil || !IsPerDatacenter(q.R) && !IsPerDatacenter(q.W) {
		return fenced, streamed
	}
	// A datacenter that is up is never left behind, although that would be safe. Until its owners have
	// streamed, they coordinate no counter writes.
	unchanged, omitted := e.unchangedDatacenters(p, q.N), false
	omit := func(r ownerRequirement) bool {
		ok := len(r.owners) < min(len(e.Owners(p, q.N)), len(e.NextOwners(p, q.N))) && // it covers one datacenter of several
			containsAll(unchanged, r.owners) && len(r.owners)-countMatching(r.owners, isDown) < r.numRequired
		omitted = omitted || ok
		return ok
	}
	fenced, streamed = slices.DeleteFunc(fenced, omit), slices.DeleteFunc(streamed, omit)
	if omitted {
		// The majorities of all datacenters add up to a majority of all owners, on which requests at level
		// quorum rely. Those of the remaining datacenters may not.
		overall := Quorums{q.N, Majority, Majority}
		fenced = append(fenced, e.oldOwnerRequirements(p, overall)...)
		streamed = append(streamed, e.streamRequirements(p, overall)...)
	}
	return fenced, streamed
}

// CoveringSourcesNeeded is like [Epoch.SourcesNeeded], but for sources that satisfy [Epoch.CoversDatacenters].
// Such sources hold every write at LocalQuorum, so their number only has to protect the other levels.
func (e *Epoch) CoveringSourcesNeeded(p int, q Quorums) int {
	overall := q
	if q.R == LocalQuorum {
		overall.R = Majority
	}
	if q.W == LocalQuorum {
		overall.W = Majority
	}
	return min(e.SourcesNeeded(p, q), e.SourcesNeeded(p, overall))
}

// CoversDatacenters reports whether the receiver has all that it needs of what was written or read at LocalQuorum,
// once it has streamed partition p from all current owners but the unread ones. isLost reports whether the loss
// of a node's data was accepted.
func (e *Epoch) CoversDatacenters(receiver NodeID, p, group int, unread []NodeID, isLost func(NodeID) bool) bool {
	precedesCommit := e.Moves(p, group) && slices.Contains(e.NextOwners(p, group), receiver)
	unchanged := e.unchangedDatacenters(p, group)
	var silent []NodeID
	for _, g := range e.Groups(p, group) {
		missed := slices.DeleteFunc(slices.Clone(g.Owners), func(id NodeID) bool { return !slices.Contains(unread, id) })
		switch {
		case countMatching(missed, isLost) == len(missed): // there is nothing to wait for
		case precedesCommit && containsAll(unchanged, g.Owners):
		case !precedesCommit && !slices.Contains(g.Owners, receiver):
			// Since the commit, each datacenter has had its writes on its own majority.
		default:
			silent = append(silent, missed...)
		}
	}
	return !e.CouldAcknowledge(silent, p, Quorums{N: group, W: LocalQuorum}, OwnersOnly)
}
