package item

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// minRetainedRequestIDs is the minimum number of recent writes whose request IDs an item retains in
// order to recognize duplicates.
const minRetainedRequestIDs = 64

// The excuses for a Duplicate. Package siblings counts the first, and package deleted the second.
const (
	OverwrittenDuplicate history.Excuse = "duplicate on a hot key"
	DeletedDuplicate     history.Excuse = "stranded retry outlived a delete"
)

// Duplicate is one appearance of a superseded version that is allowed to reappear.
type Duplicate struct {
	Version history.Version
	Read    *history.Op // nil for the final read and the final replicas
	Excuse  history.Excuse
}

// CountDuplicates counts the item's duplicates that have the given excuse.
func (it *Item) CountDuplicates(tally history.Tally, excuse history.Excuse) {
	for _, d := range it.Duplicates {
		if d.Excuse == excuse {
			tally.Count(excuse, 1)
		}
	}
}

// dropDuplicates removes from reads and final replicas the superseded versions that are allowed to
// reappear. That takes a weak or sloppy quorum, a retry that did not say so, or lost data; see
// docs/internals/retries.md.
//
// A write may reappear only if two coordinators each created a version for it, and so many writes
// followed (minRetainedRequestIDs) that its request ID was forgotten. A version is removed only if the
// same result contains a write that certainly supersedes it, or if it was stranded during a delete. The
// removal thus hides neither a lost write nor the return of a version that a delete had seen.
func (it *Item) dropDuplicates() {
	if it.Bucket.Policy != history.Siblings || len(it.Writes) <= minRetainedRequestIDs {
		return
	}
	reads := slices.Clone(it.Reads)
	defer func() { it.Reads = reads }() // until then, withoutDuplicates needs the reads as they were
	for i, read := range it.Reads {
		if kept := it.withoutDuplicates(read.Versions, read); len(kept) < len(read.Versions) {
			reads[i] = new(*read)
			reads[i].Versions = kept
		}
	}
	if it.Final == nil {
		return
	}
	it.Final = new(*it.Final)
	it.Final.Read, it.Final.Copies = it.withoutDuplicates(it.Final.Read, nil), slices.Clone(it.Final.Copies)
	for i := range it.Final.Copies {
		it.Final.Copies[i].Versions = it.withoutDuplicates(it.Final.Copies[i].Versions, nil)
	}
}

// withoutDuplicates filters the versions of one read, which is nil for the final state.
func (it *Item) withoutDuplicates(versions []history.Version, read *history.Op) []history.Version {
	present := it.WriteIndexes(versions)
	return slices.DeleteFunc(slices.Clone(versions), func(v history.Version) bool {
		excuse := it.duplicateExcuse(v, present, read)
		if excuse != history.NoExcuse {
			it.Duplicates = append(it.Duplicates, Duplicate{v, read, excuse})
		}
		return excuse != history.NoExcuse
	})
}

// duplicateExcuse returns the reason why v may reappear in a result with the given writes.
func (it *Item) duplicateExcuse(v history.Version, present []int, read *history.Op) history.Excuse {
	p, known := it.WriteIndex(v.Write)
	evictor := p + minRetainedRequestIDs
	if !known || len(it.Writes[p].Dots) < 2 || evictor >= len(it.Writes) ||
		read != nil && HappensBefore(read, it.Writes[evictor].Op) {
		return history.NoExcuse
	}
	excuse := OverwrittenDuplicate
	if !slices.ContainsFunc(present, func(q int) bool {
		_, covers := it.FindCovered([]int{p, q})
		return q > p && covers
	}) {
		if !it.wasStrandedDuringDelete(p, v.Dot, present, read) || !it.mayBeEvicted(p, read) {
			return history.NoExcuse
		}
		excuse = DeletedDuplicate
	}
	if it.wasSupersededByDot(p, v.Dot, read) || it.mustStayReplacedIn(p, read) {
		return history.NoExcuse
	}
	return excuse
}

// mustStayReplacedIn reports whether the marks of write p keep its copies out of a read, or the final state.
func (it *Item) mustStayReplacedIn(p int, read *history.Op) bool {
	if read == nil {
		return it.staysReplaced(p, history.Never)
	}
	return it.IsStrictMajority(read) && it.staysReplaced(p, read.End)
}

// wasStrandedDuringDelete reports whether a delete superseded write p before the given read, while p's copy
// with the given dot was out of the delete's reach. The delete cannot be missing from the result unless
// it was purged, lost or superseded.
func (it *Item) wasStrandedDuringDelete(p int, dot causal.Dot, present []int, read *history.Op) bool {
	if it.Writes[p].Op.Dot == dot {
		return false
	}
	coverage := it.NewCertainCoverage()
	for d := p + 1; d < len(it.Writes); d++ {
		del := it.Writes[d].Op
		if del.Kind != history.Delete || del.Outcome != history.Done || read != nil && !HappensBefore(del, read) {
			continue
		}
		coverage.Add(d)
		if _, covered := coverage.CoveredBy(p); !covered {
			continue
		}
		wasRead := slices.ContainsFunc(it.Reads, func(r *history.Op) bool { return r.Start <= del.End && returnsDot(r, dot) })
		return !wasRead && !it.coversLaterDot(coverage, dot) &&
			(it.MayBePurgedBy(d, read) || !it.IsDurable(d) || len(it.Missing(present, []int{d})) == 0)
	}
	return false
}

func returnsDot(read *history.Op, dot causal.Dot) bool {
	return slices.ContainsFunc(read.Versions, func(v history.Version) bool { return v.Dot == dot })
}

// coversLaterDot reports whether coverage includes a later version by the actor of dot. The version
// vector then covers dot too, and needs no request ID.
func (it *Item) coversLaterDot(coverage *CertainCoverage, dot causal.Dot) bool {
	for q, w := range it.Writes {
		if _, covered := coverage.CoveredBy(q); covered && len(w.Dots) == 1 && !it.MayHaveUnknownDot(q) &&
			w.Dots[0].Actor == dot.Actor && w.Dots[0].HLC > dot.HLC {
			return true
		}
	}
	return false
}

// mayBeEvicted reports whether a causal history may have evicted the request ID of write p by the end of
// the read. A history holds only the IDs of superseded writes, and evicts the oldest.
func (it *Item) mayBeEvicted(p int, read *history.Op) bool {
	m := it.NewPossibleCoverage()
	for q := 0; q < len(it.Writes) && (read == nil || it.Writes[q].Op.Start <= read.End); q++ {
		m.Add(q)
	}
	superseded := 0
	for q := p + 1; q < len(it.Writes); q++ {
		if m.covered[q] || it.isWithin(q, m.maxCoverLimit) {
			superseded++
		}
	}
	return superseded >= minRetainedRequestIDs
}

// wasSupersededByDot reports whether the result of read must reflect a write whose writer had seen p's
// copy with the given dot. That write covers the dot itself, so the copy cannot reappear again.
func (it *Item) wasSupersededByDot(p int, dot causal.Dot, read *history.Op) bool {
	for q := p + 1; q < len(it.Writes); q++ {
		op := it.Writes[q].Op
		isReflected := op.Outcome == history.Done && it.IsDurable(q) &&
			(read == nil || HappensBefore(op, read) && it.mustReflect(op, it.ownersAnswering(read)))
		if isReflected && it.hasSeenDot(q, p, dot) {
			return true
		}
	}
	return false
}

// hasSeenDot reports whether the context of write q comes from a read that returned p's copy with the
// given dot. A delete without a context never qualifies: a merge with a stale replica that still knows
// the request ID can drop the copy from its read.
func (it *Item) hasSeenDot(q, p int, dot causal.Dot) bool {
	op := it.Writes[q].Op
	// The context of the session's own write may cover only the acknowledged copy.
	if !slices.Contains(it.Writes[q].Saw, p) || op.Session == it.Writes[p].Op.Session {
		return false
	}
	read := it.contextRead(q)
	return read != nil && returnsDot(read, dot)
}
