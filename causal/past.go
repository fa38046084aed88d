package causal

import (
	"cmp"
	"slices"
)

// Past is a causal history: it identifies the writes that a version replaces. It consists of a
// version vector and the request IDs of those writes. The vector has one timestamp per writer
// ([Actor]), and covers all of that writer's dots up to the timestamp.
//
// The vector alone is not enough, because a retry on another coordinator gives the same write a
// second dot. The request ID covers all of a write's dots, even unseen ones.
//
// A Past is immutable. The zero value is the empty history.
type Past struct {
	vector     []Dot       // version vector, sorted by writer ID; no duplicate writers or zero timestamps
	requestIDs []RequestID // IDs of the replaced writes, sorted; no duplicates or zero IDs
}

// NewPast returns the history of the given dots and request IDs, which may be in any order. It
// copies both slices, keeps the highest timestamp of each actor, and drops duplicates and zero
// values.
func NewPast(vector []Dot, replaced []RequestID) Past {
	return normalizePast(slices.Clone(vector), slices.Clone(replaced))
}

// normalizePast builds a causal history by sorting and deduplicating the given dots and request
// IDs. Unlike NewPast, it modifies and retains the slices.
func normalizePast(vector []Dot, replaced []RequestID) Past {
	slices.SortFunc(vector, func(a, b Dot) int {
		return cmp.Or(cmp.Compare(a.Actor, b.Actor), cmp.Compare(b.HLC, a.HLC))
	})
	vector = slices.CompactFunc(vector, func(a, b Dot) bool { return a.Actor == b.Actor })
	vector = slices.DeleteFunc(vector, func(d Dot) bool { return d.HLC == 0 })
	slices.SortFunc(replaced, RequestID.Compare)
	replaced = slices.Compact(replaced)
	if len(replaced) > 0 && replaced[0].IsZero() {
		replaced = replaced[1:]
	}
	return Past{vector: vector, requestIDs: replaced}
}

// Covers reports whether p includes the write d. It does if the version vector's entry for d's
// writer (d.Actor) is at or above d's timestamp.
func (p Past) Covers(d Dot) bool {
	i, found := slices.BinarySearchFunc(p.vector, d.Actor, compareActor)
	return found && p.vector[i].HLC >= d.HLC
}

// compareActor compares the writer ID of d with a, for binary search in a version vector.
func compareActor(d Dot, a Actor) int { return cmp.Compare(d.Actor, a) }

// HasRequestID reports whether p contains id. It returns false for the zero ID.
func (p Past) HasRequestID(id RequestID) bool {
	_, found := slices.BinarySearchFunc(p.requestIDs, id, RequestID.Compare)
	return found
}

// IsZero reports whether p is empty.
func (p Past) IsZero() bool { return len(p.vector) == 0 && len(p.requestIDs) == 0 }

// MaxHLC returns the highest timestamp in the vector, or zero if it is empty. A write with context
// p must have a higher timestamp.
func (p Past) MaxHLC() HLC {
	var h HLC
	for _, d := range p.vector {
		h = max(h, d.HLC)
	}
	return h
}

// Vector returns the version vector, sorted by actor. The caller must not modify the slice.
func (p Past) Vector() []Dot { return p.vector }

// Replaced returns the sorted request IDs of the replaced writes. The caller must not modify the
// slice.
func (p Past) Replaced() []RequestID { return p.requestIDs }

// Equal reports whether p and o have the same vector and request IDs.
func (p Past) Equal(o Past) bool {
	return slices.Equal(p.vector, o.vector) && slices.Equal(p.requestIDs, o.requestIDs)
}

// Join returns the union of p and o. If one includes the other, the result shares its memory.
func (p Past) Join(o Past) Past {
	switch {
	case vectorIncludes(p.vector, o.vector):
	case vectorIncludes(o.vector, p.vector):
		p.vector = o.vector
	default:
		p.vector = normalizePast(slices.Concat(p.vector, o.vector), nil).vector
	}
	p.requestIDs = unionOfIDs(p.requestIDs, o.requestIDs)
	return p
}

// includes reports whether p covers every dot and request ID in o.
func (p Past) includes(o Past) bool {
	return vectorIncludes(p.vector, o.vector) && requestIDsInclude(p.requestIDs, o.requestIDs)
}

// vectorIncludes reports whether vector a covers every entry of b. It takes linear time, or
// constant time if the slices share a backing array.
func vectorIncludes(a, b []Dot) bool {
	if len(b) > len(a) {
		return false
	}
	if len(b) == 0 || &a[0] == &b[0] {
		return true
	}
	for len(b) > 0 && len(b) <= len(a) {
		switch {
		case a[0].Actor < b[0].Actor:
			a = a[1:]
		case a[0].Actor == b[0].Actor && a[0].HLC >= b[0].HLC:
			a, b = a[1:], b[1:]
		default:
			return false
		}
	}
	return len(b) == 0
}

// requestIDsInclude reports whether list a contains every ID in list b. Both must be sorted.
func requestIDsInclude(a, b []RequestID) bool {
	if len(b) > len(a) {
		return false
	}
	if len(b) == 0 || &a[0] == &b[0] {
		return true
	}
	for len(b) > 0 && len(b) <= len(a) {
		switch {
		case a[0] == b[0]: // common case, and cheaper than Compare
			a, b = a[1:], b[1:]
		case a[0].Compare(b[0]) < 0:
			a = a[1:]
		default:
			return false
		}
	}
	return len(b) == 0
}
