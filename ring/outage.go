package ring

// HasQuorumWithout reports whether every partition of a replication group has enough current owners
// outside a datacenter for a consistency level. A local level needs owners in any other datacenter.
func (e *Epoch) HasQuorumWithout(datacenter string, group, level int) bool {
	survives := func(id NodeID) bool {
		name, _ := e.Base.DatacenterOf(id)
		return name != datacenter
	}
	for p := range e.Partitions() {
		if !e.HoldsWriteQuorum(p, Quorums{N: group, W: level}, survives) {
			return false
		}
	}
	return true
}

// SpareGroups returns how many more replication groups the ring can have.
func (e *Epoch) SpareGroups() int {
	return dedicatedGroupLimit(e.Partitions()) - len(e.dedicatedGroups)
}
