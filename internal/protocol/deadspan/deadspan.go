// Package deadspan lets range reads skip deleted and expired items. A replica replaces each run of
// such items by a [Span], and the coordinator uses [Check] to verify that the skipped items need no
// merge or repair. The package performs no I/O. See docs/internals/read-path.md.
//
// A bound is a byte string that separates the keys below it from the keys at or above it.
package deadspan

import (
	"bytes"
	"slices"

	"github.com/starling-db/starling/causal"
)

// Options selects the items that a replica may skip.
type Options struct {
	// AsOf is the timestamp against which expiration is checked. At zero, only tombstones are dead.
	AsOf causal.HLC
	// Cutoff is the minimum for [Skipped.Cutoff].
	Cutoff causal.HLC
	// Until, if not empty, is the bound from which the replica returns every item.
	Until []byte
	// Bisect places [Span.Split] near the middle of the span instead of near its last item.
	Bisect bool
}

// Span is a key range [Start, End) in which a replica holds only dead items.
type Span struct {
	Start, End []byte
	Digest     Digest
	// Split is the bound to use as [Options.Until] if the replicas' digests differ. It precedes at
	// least one item of the digest, and is empty if there is none.
	Split []byte
}

// Skipped describes the items that a replica left out of a reply.
type Skipped struct {
	Spans []Span // in the order of the read
	// Cutoff is the [Timestamp] up to which the digests omit versions. Every owner has seen those
	// versions, and some may have purged them.
	Cutoff causal.HLC
}

// CutoffFor returns the [Skipped.Cutoff] of an owner with the given tombstone GC threshold. It covers
// every version that the owner may have purged.
func CutoffFor(gcThreshold causal.HLC) causal.HLC { return causal.PurgeBefore(gcThreshold, 0) }

// Valid reports whether the spans are nonempty, in order and within the range [start, end). An
// empty end is unbounded.
func (s Skipped) Valid(dir Direction, start, end []byte) bool {
	var previous []byte
	for _, span := range s.Spans {
		near, far := dir.Ends(span.Start, span.End)
		switch {
		case !dir.Before(near, far), bytes.Compare(span.Start, start) < 0:
			return false
		case len(end) > 0 && bytes.Compare(span.End, end) > 0:
			return false
		case previous != nil && dir.Before(near, previous):
			return false
		case len(span.Split) > 0 && (dir.Before(span.Split, near) || !dir.Before(span.Split, far)):
			return false
		}
		previous = far
	}
	return true
}

// Direction is the order in which a read visits the keys.
type Direction struct{ Reverse bool }

// Before reports whether the read reaches bound a before bound b.
func (d Direction) Before(a, b []byte) bool {
	if d.Reverse {
		return bytes.Compare(a, b) > 0
	}
	return bytes.Compare(a, b) < 0
}

// Ends converts a lower and an upper bound to the order of the read, and back.
func (d Direction) Ends(lower, upper []byte) (near, far []byte) {
	if d.Reverse {
		return upper, lower
	}
	return lower, upper
}

// Around returns the bounds directly before and after key. They do not alias key.
func (d Direction) Around(key []byte) (before, after []byte) {
	successor := slices.Concat(key, []byte{0})
	return d.Ends(successor[:len(key):len(key)], successor)
}

// Passed reports whether a read that has reached key has passed the bound.
func (d Direction) Passed(key, bound []byte) bool {
	return (bytes.Compare(key, bound) >= 0) != d.Reverse
}
