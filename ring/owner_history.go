package ring

// ownerHistory records the epochs in which partitions changed owners. Each table has one row per
// partition and one column per replication group. A cell is one entry of a table.
type ownerHistory struct {
	lastChanged     epochTable // epoch in which a rebalance of the partition last began or ended
	ownersSince     epochTable // epoch that introduced the current owners; see Epoch.Origin
	nextOwnersSince epochTable // like ownersSince, for the future owners; set only during a rebalance
}

// beginRebalance returns the ownership history for the epoch that starts a rebalance. The caller must then
// call markMoved on the result for each partition whose owners change. The tables that markMoved
// modifies are copies, so t is unaffected.
//
// The rebalance divides each partition into the given number of parts (1 means no split). columns
// is the number of replication groups, and cells is the number of entries per table after the
// split.
func (t *ownerHistory) beginRebalance(parts, columns, cells int) ownerHistory {
	origin := t.ownersSince.split(parts, columns)
	return ownerHistory{lastChanged: t.lastChanged.split(parts, columns).clone(cells), ownersSince: origin,
		nextOwnersSince: origin.clone(cells)}
}

// markMoved records that the owners for a table entry (one partition of one replication group)
// start to change in the given epoch.
func (t *ownerHistory) markMoved(cell int, epoch uint64) {
	t.lastChanged[cell], t.nextOwnersSince[cell] = epoch, epoch
}

// isMoving reports whether the owners for a table entry (one partition of one replication group)
// are changing in the current rebalance.
func (t *ownerHistory) isMoving(cell int) bool {
	return t.ownersSince.cell(cell) != t.nextOwnersSince.cell(cell)
}

// lastChangedAfterRebalance returns the table of last ownership changes for the epoch that commits
// or aborts a rebalance. During a rebalance, a moving partition has both old and new owners. Ending
// the rebalance drops one of the two sets. That is another ownership change, so every moving entry
// is set to epoch.
func (t *ownerHistory) lastChangedAfterRebalance(cells int, epoch uint64) epochTable {
	changed := t.lastChanged.clone(cells)
	for i := range cells {
		if t.isMoving(i) {
			changed[i] = epoch
		}
	}
	return changed
}

// commitRebalance returns the history for the epoch that completes a rebalance and adopts the new owners.
// cells is the number of entries per table.
func (t *ownerHistory) commitRebalance(cells int, epoch uint64) ownerHistory {
	return ownerHistory{lastChanged: t.lastChangedAfterRebalance(cells, epoch), ownersSince: t.nextOwnersSince}
}

// abortRebalance returns the history for the epoch that cancels a rebalance. That epoch restores the old
// owners and undoes any partition split. parts is the number of pieces into which each partition
// was split, columns is the number of replication groups, and cells is the number of entries in
// each table of t.
func (t *ownerHistory) abortRebalance(parts, columns, cells int, epoch uint64) ownerHistory {
	return ownerHistory{lastChanged: t.lastChangedAfterRebalance(cells, epoch).unsplit(parts, columns),
		ownersSince: t.ownersSince.unsplit(parts, columns)}
}
