package ring

// ownerHistory holds the ownership history of one or more replication groups, with one row per
// partition. See Epoch.Changed, Epoch.Origin and Epoch.NextOrigin for the meaning of the tables.
type ownerHistory struct {
	lastChanged epochTable
	origin      epochTable
	nextOrigin  epochTable // set only in a joint epoch
}

// begin returns the ownership history for the joint epoch that starts a rebalance. No owner set is
// marked as changing yet; see markMoved. Each partition is split into the given number of parts,
// and cells is the resulting number of entries per table. The caller may modify the lastChanged and
// nextOrigin tables of the result.
func (t *ownerHistory) begin(parts, columns, cells int) ownerHistory {
	origin := t.origin.split(parts, columns)
	return ownerHistory{lastChanged: t.lastChanged.split(parts, columns).clone(cells), origin: origin,
		nextOrigin: origin.clone(cells)}
}

// markMoved records that the owners for a table entry (one partition of one replication group)
// start to change in the given epoch.
func (t *ownerHistory) markMoved(cell int, epoch uint64) {
	t.lastChanged[cell], t.nextOrigin[cell] = epoch, epoch
}

// isMoving reports whether the owners for a table entry (one partition of one replication group)
// are changing in this joint epoch.
func (t *ownerHistory) isMoving(cell int) bool { return t.origin.cell(cell) != t.nextOrigin.cell(cell) }

// lastChangedAfterRebalance returns the table of last ownership changes for the epoch that commits
// or aborts a rebalance. Every entry that was being rebalanced is set to that epoch, because only
// its old or only its new owners remain active.
func (t *ownerHistory) lastChangedAfterRebalance(cells int, epoch uint64) epochTable {
	changed := t.lastChanged.clone(cells)
	for i := range cells {
		if t.isMoving(i) {
			changed[i] = epoch
		}
	}
	return changed
}

// commit returns the history of the stable epoch that adopts the new owners.
func (t *ownerHistory) commit(cells int, epoch uint64) ownerHistory {
	return ownerHistory{lastChanged: t.lastChangedAfterRebalance(cells, epoch), origin: t.nextOrigin}
}

// abort returns the history of the stable epoch that restores the old owners and undoes any split.
func (t *ownerHistory) abort(parts, columns, cells int, epoch uint64) ownerHistory {
	return ownerHistory{lastChanged: t.lastChangedAfterRebalance(cells, epoch).unsplit(parts, columns),
		origin: t.origin.unsplit(parts, columns)}
}
