package coordinator

import "github.com/starling-db/starling/ring"

// BoundScope describes the writes that a bound on staleness covers.
type BoundScope struct {
	Epoch            *ring.Epoch
	Group, Partition int
	// W is the level of the writes, and DefaultW is that of their bucket. Both are 1 to cover every write.
	W, DefaultW int
	// IsPastRingChange is set if a watermark round of the partition has passed the start of Epoch.
	IsPastRingChange bool
}

// CanIgnore reports whether every write in the scope has a copy outside the silent nodes, which must be distinct.
func (s BoundScope) CanIgnore(silent []ring.NodeID) bool {
	if len(silent) == 0 {
		return true
	}
	// During a rebalance, copies also move away from owners, so no order of asking is sure to find them.
	if s.Epoch.Joint() || mayHideMetadata(s.Epoch, silent) {
		return false
	}
	couldAcknowledge := func(w int, holders ring.Holders) bool {
		return s.Epoch.CouldAcknowledge(silent, s.Partition, ring.Quorums{N: s.Group, W: w}, holders)
	}
	if s.IsPastRingChange {
		// Every owner has the writes of earlier rings. Fallbacks count even in a strict bucket, which accepts
		// sloppy writes on request.
		return !couldAcknowledge(s.W, ring.OwnersAndFallbacks)
	}
	// At LocalQuorum, streaming can omit a minority of the owners of every datacenter. A complete new owner may
	// thus lack a write that its predecessor acknowledged with such owners, unless the write reached a majority.
	if s.DefaultW == ring.LocalQuorum && !ring.IsPerDatacenter(s.W) &&
		s.Epoch.SmallestQuorum(s.Group, s.W) < s.Epoch.SmallestQuorum(s.Group, ring.Majority) {
		return false
	}
	// Old hints can be on any node, and a rebalance preserves only as many copies as the default W requires.
	return !couldAcknowledge(s.W, ring.AnyNodes) && !couldAcknowledge(s.DefaultW, ring.AnyNodes)
}

// mayHideMetadata reports whether the silent nodes may have given the bucket other owners, unknown to the rest.
// A majority of the members can change the ring, and all members but one can reuse a bucket's name.
func mayHideMetadata(e *ring.Epoch, silent []ring.NodeID) bool {
	numSilent := 0
	for _, id := range silent {
		if _, isMember := e.DatacenterOf(id); isMember {
			numSilent++
		}
	}
	numReachable := len(e.Base.Members()) - numSilent
	return numSilent > numReachable || numReachable == 1
}
