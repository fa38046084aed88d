package ring

import "slices"

// Exposure describes what the buckets of one replication group can lose with a set of nodes.
type Exposure struct {
	// LostPartitions is the number of partitions without a surviving owner.
	LostPartitions int
	// QuorumWrites is true if the nodes could acknowledge a write at the buckets' W alone.
	QuorumWrites bool
	// WeakWrites is true if the nodes could hold the only copy of a write that counted a fallback or
	// used a level below W.
	WeakWrites bool
}

// ExposureTo returns what the buckets with quorums q can lose if the nodes in lost are gone. The
// nodes in rebuilding survive, but may lack writes that they acknowledged.
func (e *Epoch) ExposureTo(q Quorums, lost, rebuilding map[NodeID]bool) Exposure {
	survives := func(id NodeID) bool { return !lost[id] }
	lacksWrites := func(id NodeID) bool { return lost[id] || rebuilding[id] }
	var x Exposure
	for p := range e.Partitions() {
		if !slices.ContainsFunc(e.Owners(p, q.N), survives) {
			x.LostPartitions++
		}
		x.QuorumWrites = x.QuorumWrites || e.HoldsWriteQuorum(p, q, lacksWrites)
		x.WeakWrites = x.WeakWrites || slices.ContainsFunc(e.Guardians(p, q.N), lacksWrites) ||
			slices.ContainsFunc(e.NextGuardians(p, q.N), lacksWrites)
	}
	return x
}
