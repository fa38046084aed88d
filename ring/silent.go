package ring

import "slices"

// Holders says which nodes may have counted toward the quorum of a write.
type Holders uint8

const (
	// OwnersOnly describes strict and linearizable writes.
	OwnersOnly Holders = iota
	// OwnersAndFallbacks describes sloppy writes on the current ring. A strict bucket accepts them on request.
	OwnersAndFallbacks
	// AnyNodes describes sloppy writes on any ring. A former fallback keeps its hints, so this applies until a
	// watermark round has passed the last change of the ring.
	AnyNodes
)

// CouldAcknowledge reports whether the silent nodes could have acknowledged a write to partition p at level q.W
// by themselves. They may be running behind a network partition. If the result is false, they are covered: every
// such write has a copy on another node, so work that needs only those writes does not have to wait.
//
// The nodes must be distinct. During a rebalance, every write needs a quorum of the old layout, so that
// layout decides.
func (e *Epoch) CouldAcknowledge(silent []NodeID, p int, q Quorums, holders Holders) bool {
	isSilent := func(id NodeID) bool { return slices.Contains(silent, id) }
	if e.HoldsWriteQuorum(p, q, isSilent) {
		return true
	}
	if holders == OwnersOnly || q.W == LocalQuorum || q.W == EachQuorum { // fallbacks do not count
		return false
	}
	numHolders := len(silent)
	if holders == OwnersAndFallbacks {
		numHolders = countMatching(e.Guardians(p, q.N), isSilent)
	}
	return numHolders >= RequiredResponses(q.W, e.basePlacement(q.N).n)
}
