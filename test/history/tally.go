package history

// Excuse is a reason for which a checker exempts a case from its guarantee.
type Excuse = string

// The excuses that several checkers share. A checker defines the others itself.
const (
	// NoExcuse means that the case is held to the guarantee.
	NoExcuse Excuse = ""
	// LostDisk means that a wipe or a disk rollback may have destroyed the write.
	LostDisk Excuse = "lost disk"
	// MemoryCrash means that a crash may have destroyed a write with memory durability.
	MemoryCrash Excuse = "crash with memory durability"
	// Purged means that tombstone GC may have removed the write by the end of the run.
	Purged Excuse = "purged tombstone"
	// ChangedOwners means that the case overlaps an OwnerChange.
	ChangedOwners Excuse = "owner change"
	// PossiblyDeleted means that a write is absent, and the history does not show whether a delete
	// superseded it.
	PossiblyDeleted Excuse = "possibly deleted"
	// WrongClocks means that the clocks of two nodes may have differed by more than --max-clock-offset.
	WrongClocks Excuse = "clocks beyond the maximum offset"
	// RepeatedDelete means that only a delete that took effect twice before its call returned explains a write's absence.
	RepeatedDelete Excuse = "delete applied twice"
	// UnknownDot means that the check needs a dot that no client saw.
	UnknownDot Excuse = "unknown dot"
	// NoOwnerQuorum means that a request may have reached too few owners, because it was sloppy or weak.
	NoOwnerQuorum Excuse = "no quorum of owners"
	// NoFinalState means that the run did not record the item's final state.
	NoFinalState Excuse = "no final state"
	// NoReplicas means that the run did not record the item's replicas.
	NoReplicas Excuse = "replicas not inspected"
	// SearchLimit means that the search for a valid order gave up.
	SearchLimit Excuse = "search limit"
	// ViolationLimit means that the checker skipped the rest of an item after many violations.
	ViolationLimit Excuse = "violation limit"
)

// Tally counts the cases of one checker. The zero value discards the counts.
type Tally struct {
	coverage *Coverage
	checker  string
}

// Tally returns the tally of a checker, and lists the checker even if it counts nothing.
func (c *Coverage) Tally(checker string) Tally {
	c.Judge(checker, 0)
	return Tally{c, checker}
}

// Judge counts n cases that were held to the guarantee.
func (t Tally) Judge(n int) { t.coverage.Judge(t.checker, n) }

// Count counts n cases as excused, or as judged if excuse is NoExcuse.
func (t Tally) Count(excuse Excuse, n int) {
	if excuse == NoExcuse {
		t.Judge(n)
		return
	}
	t.coverage.Excuse(t.checker, excuse, n)
}
