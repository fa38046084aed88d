package ring

import "slices"

// Target is a destination of a replica request.
type Target struct {
	// Node is the node that receives the request.
	Node NodeID
	// HintFor is the unreachable owner for which Node acts as a fallback and stores a hint. It is
	// zero if Node is an owner.
	HintFor NodeID
}

// Preference returns the full preference list of partition p, which contains every member once. The
// owners come first, followed by the other nodes in clockwise order, spread across zones. The list
// does not depend on the replication factor. The caller owns the slice. Preference walks the whole
// ring, so the request path should use [Layout.Guardians], which returns only the owners and their
// fallbacks.
func (l *Layout) Preference(p int) []NodeID { return l.buildPreference(p, len(l.members)) }

// Guardians returns the eligible coordinators of partition p at replication factor n. These nodes
// may coordinate the partition's writes and store its hints. They are the first 2n nodes of the
// preference list, or all nodes in a smaller ring. n is clamped to [0, Replicas()]. The caller must
// not modify the slice.
func (l *Layout) Guardians(p, n int) []NodeID {
	head := l.preferencePrefix(p)
	g := min(2*min(max(n, 0), l.replicas), len(head))
	return head[:g:g]
}

// IsGuardian reports whether id is an eligible coordinator of partition p at replication factor n.
func (l *Layout) IsGuardian(p, n int, id NodeID) bool {
	return slices.Contains(l.Guardians(p, n), id)
}

// Preflist returns the targets of a sloppy quorum request for partition p at replication factor n:
// the owners that are up, and fallbacks for those that are down. See [Layout.AppendPreflist].
func (l *Layout) Preflist(p, n int, up func(NodeID) bool) []Target {
	return l.AppendPreflist(nil, p, n, up)
}

// AppendPreflist appends to dst the first n eligible coordinators of partition p for which up
// returns true. The live owners come first, followed by one fallback for each owner that is down,
// in preference order. If too few nodes are up, the fallbacks run out and fewer than n targets are
// appended. up is called at most once per node.
//
// After the first call for a partition, AppendPreflist does not allocate if dst has capacity for n
// more targets.
func (l *Layout) AppendPreflist(dst []Target, p, n int, up func(NodeID) bool) []Target {
	owners := l.Owners(p, n)
	fallbacks := l.Guardians(p, n)[len(owners):]
	var down [MaxReplicas]NodeID
	needFallback := down[:0]
	for _, id := range owners {
		if up(id) {
			dst = append(dst, Target{Node: id})
		} else {
			needFallback = append(needFallback, id)
		}
	}
	for _, id := range fallbacks {
		if len(needFallback) == 0 {
			break
		}
		if up(id) {
			dst = append(dst, Target{Node: id, HintFor: needFallback[0]})
			needFallback = needFallback[1:]
		}
	}
	return dst
}

// preferencePrefix returns a prefix of partition p's preference list that includes the eligible
// coordinators for every replication factor.
func (l *Layout) preferencePrefix(p int) []NodeID {
	if cached := l.preferenceCache[p].Load(); cached != nil {
		return *cached
	}
	head := l.buildPreference(p, min(2*l.replicas, len(l.members)))
	l.preferenceCache[p].Store(&head)
	return head
}
