package model

// tryInjectLoss applies the fault lose to node i and reports whether the fault was kept. It undoes a
// fault that destroys the last copy of an acknowledged write or leaves all owners rebuilding,
// because the protocol cannot survive either.
func (w *world) tryInjectLoss(i int, lose func(n *node)) bool {
	if w.unrecoveredWrites() != 0 {
		return false
	}
	n := &w.nodes[i]
	before := *n
	lose(n)
	complete := 0
	for k := range numOwners {
		// Count the owners that need no rebuild. Node i counts after a crash, but not after a wipe
		// or rollback.
		if !w.nodes[k].memory.rebuilding && (k != i || n.snapshot == before.snapshot && n.id == before.id) {
			complete++
		}
	}
	if w.lostWrites() != 0 || complete == 0 {
		*n = before
		return false
	}
	n.processID++
	return true
}

// crash stops node i and discards its unsynced state.
func (w *world) crash(i int) {
	if !w.nodes[i].up {
		return
	}
	lost := w.tryInjectLoss(i, func(n *node) { n.up, n.memory = false, n.disk })
	if lost {
		w.log("%s crashes", nodeNames[i])
	}
}

// start starts a new process on node i from its disk.
func (w *world) start(i int) {
	n := &w.nodes[i]
	if n.up {
		return
	}
	n.up = true
	n.processID++
	n.syncedFrom, n.syncedWatermark, n.syncedFromComplete = 0, 0, false
	stale := n.disk.clockBound < w.peerClockBounds[i]
	// Advance to the bound that peers remember. Otherwise a rolled-back node would rebuild again at
	// its next start.
	n.clock = max(n.disk.clockBound, w.peerClockBounds[i])
	fromPeers := w.fetchWatermarks(i)
	if w.rules.PersistClosedTimestamp {
		n.memory.closedTimestamp = max(n.memory.closedTimestamp, fromPeers.watermark)
	} else {
		n.memory.closedTimestamp = 0
	}
	if w.rules.StartAdvancesClock {
		n.clock = max(n.clock, fromPeers.watermark)
	}
	if w.rules.FreshActors {
		for k := range numItems {
			n.memory.data[k].actor, n.memory.hints[k].actor = 0, 0
		}
	}
	stale = stale || n.memory.lowWatermark < fromPeers.gcThreshold
	if isOwner(i) && stale && w.rules.DetectDiskRollback {
		n.memory.rebuilding = true
	}
	if n.memory.rebuilding {
		n.memory.lowWatermark, n.memory.gcThreshold = 0, max(n.memory.gcThreshold, fromPeers.gcThreshold)
	}
	n.disk.clockBound = addMillis(n.clock, clockBoundLead)
	n.memory.clockBound = n.disk.clockBound
	n.disk = n.memory
	w.log("%s starts, rebuilding %v, floor %v", nodeNames[i], n.memory.rebuilding, n.memory.lowWatermark)
}

// fetchWatermarks returns the watermarks that node i learns when it starts.
func (w *world) fetchWatermarks(i int) watermarks {
	if w.rules.StartLearnsAllWatermarks {
		return watermarks{w.watermark, w.gcThreshold}
	}
	for k := 1; k < numNodes; k++ {
		if p := &w.nodes[(i+k)%numNodes]; p.up {
			return watermarks{p.memory.lowWatermark, p.memory.gcThreshold}
		}
	}
	return watermarks{}
}

// wipe replaces node i with a new, empty node.
func (w *world) wipe(i int) {
	ok := w.tryInjectLoss(i, func(n *node) {
		w.lastNodeID++
		*n = node{id: w.lastNodeID, processID: n.processID, clockSkew: n.clockSkew}
		n.memory.rebuilding = isOwner(i)
		n.disk = n.memory
	})
	if !ok {
		return
	}
	w.peerClockBounds[i] = 0
	w.log("%s is wiped", nodeNames[i])
	w.start(i)
}

// snapshotDisk takes a snapshot of node i's disk for rollBackDisk. The flag allows it to overwrite an
// existing snapshot.
func (w *world) snapshotDisk(i int, overwrite bool) {
	if w.nodes[i].snapshot != nil && !overwrite {
		return
	}
	c := w.nodes[i].disk
	w.nodes[i].snapshot = &c
	w.log("the disk of %s is copied", nodeNames[i])
}

func (w *world) rollBackDisk(i int) {
	n := &w.nodes[i]
	if n.snapshot == nil {
		return
	}
	older := n.disk.numSyncs > n.snapshot.numSyncs
	ok := w.tryInjectLoss(i, func(n *node) {
		n.up, n.disk, n.memory, n.snapshot = false, *n.snapshot, *n.snapshot, nil
	})
	if !ok {
		return
	}
	w.log("%s gets its old disk back", nodeNames[i])
	if isOwner(i) && older && n.disk.clockBound >= w.peerClockBounds[i] && n.disk.lowWatermark >= w.gcThreshold {
		w.stats.UndetectedLosses++
	}
	w.start(i)
}

// gossipClockBound publishes node i's clock bound to its peers.
func (w *world) gossipClockBound(i int) {
	if n := &w.nodes[i]; n.up {
		w.peerClockBounds[i] = max(w.peerClockBounds[i], n.disk.clockBound)
	}
}

// loseItem silently drops an item from owner i, which keeps its low watermark. It does nothing
// unless another owner has the same versions and is not rebuilding. The model destroys no other
// copy until the item is recovered, because the protocol tolerates only one such loss at a time.
func (w *world) loseItem(i, item int) {
	n := &w.nodes[i]
	r := &n.memory.data[item]
	if w.unrecoveredWrites() != 0 || !isOwner(i) || !n.up || n.memory.rebuilding || len(r.versions) == 0 {
		return
	}
	for k := range numOwners {
		o := &w.nodes[k]
		if k == i || o.memory.rebuilding || !sameDots(o.memory.data[item].versions, r.versions) ||
			!sameDots(o.disk.data[item].versions, r.versions) {
			continue
		}
		w.silentLossOwner, w.silentlyLostWrites = i, writesOf(r.versions)
		*r = record{} // drop the actor too: reusing it would cover the lost writes
		w.sync(i)
		w.stats.UndetectedLosses++
		w.stats.LostItems++
		w.log("%s loses item %d without noticing", nodeNames[i], item)
		return
	}
}

// unrecoveredWrites returns the silently lost writes that have been neither restored nor superseded.
func (w *world) unrecoveredWrites() bitSet {
	if w.silentlyLostWrites == 0 {
		return 0
	}
	present := w.purgedTombstones
	for item := range numItems {
		present |= writesOf(w.nodes[w.silentLossOwner].memory.data[item].versions)
	}
	w.silentlyLostWrites &^= w.withAncestors(present)
	return w.silentlyLostWrites
}
