package metadata

// observe remembers the metadata of a cluster that has no place for this node yet. The copy stays in memory,
// because a node that stores it belongs to that cluster. The caller holds stateLock.
func (m *Manager) observe(d *Document) {
	// Peers answer in any order, so the latest copy to arrive need not be the newest. The merge fails if the
	// cluster has been created anew.
	var previous *Snapshot
	if old := m.observed.Load(); old != nil {
		if merged, err := Merge(old.doc, d); err == nil {
			d, previous = merged, old.snap
		}
	}
	if m.checkClusterID(d) != nil || m.checkFeatureLevel(d) != nil { // the node could not join
		m.observed.Store(nil)
		return
	}
	m.observed.Store(&publishedState{doc: d, snap: newSnapshot(d, previous, nil)})
}

// SpareFor returns the metadata of the cluster for which this node is a spare, or nil if it is none. A spare has
// found a cluster that it could join, and waits outside it.
//
// A node with the name of a member is no spare: it has lost its data or was started with the wrong directory,
// and a rolling restart must stop there. Nor is one with the name of a former member, which self-healing either
// adds again or never uses.
func (m *Manager) SpareFor() *Snapshot {
	observed := m.observed.Load()
	if observed == nil || m.Snapshot().Bootstrapped() {
		return nil
	}
	name := m.Self().Name
	_, isMemberName := observed.snap.MemberNamed(name)
	if _, wasMemberName := observed.snap.LastDeparture(name); isMemberName || wasMemberName {
		return nil
	}
	return observed.snap
}
