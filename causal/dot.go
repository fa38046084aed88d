package causal

import (
	"cmp"
	"fmt"
)

// Actor is a writer ID, as used in dots and version vectors. A node generates an Actor for its
// replica of an item, and creates the item's versions under that ID. The ID is random rather than
// sequential, because a counter would repeat after a disk rollback.
type Actor uint64

// String formats the actor as 16 hexadecimal digits.
func (a Actor) String() string { return fmt.Sprintf("%016x", uint64(a)) }

// Dot uniquely identifies a write.
type Dot struct {
	// Actor identifies the replica that created the version.
	Actor Actor
	// HLC is the timestamp of the write.
	HLC HLC
}

// Compare orders dots by HLC and then by Actor, returning -1, 0 or +1. This is the order of an
// item's versions, and it determines the winner under last-write-wins.
func (d Dot) Compare(o Dot) int {
	if c := cmp.Compare(d.HLC, o.HLC); c != 0 {
		return c
	}
	return cmp.Compare(d.Actor, o.Actor)
}

// String formats the dot as "actor@hlc".
func (d Dot) String() string { return d.Actor.String() + "@" + d.HLC.String() }
