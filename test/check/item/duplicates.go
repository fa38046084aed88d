package item

import (
	"slices"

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
// reappear; see "Hot keys" in docs/concepts/conflicts.md. A write may reappear only if two
// coordinators each created a version for it, and so many writes followed (minRetainedRequestIDs)
// that its request ID was forgotten. A version is removed only if the same result contains a write
// that certainly supersedes it, or if it was unknown when a delete superseded the write. The removal thus
// hides neither a lost write nor the return of a version that was deleted.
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
		p, known := it.WriteIndex(v.Write)
		evictor := p + minRetainedRequestIDs
		if !known || len(it.Writes[p].Dots) < 2 || evictor >= len(it.Writes) ||
			read != nil && HappensBefore(read, it.Writes[evictor].Op) {
			return false
		}
		excuse := OverwrittenDuplicate
		if !slices.ContainsFunc(present, func(q int) bool {
			_, covers := it.FindCovered([]int{p, q})
			return q > p && covers
		}) {
			if excuse = DeletedDuplicate; !it.wasStrandedDuringDelete(p, v, read) {
				return false
			}
		}
		it.Duplicates = append(it.Duplicates, Duplicate{v, read, excuse})
		return true
	})
}

// wasStrandedDuringDelete reports whether a delete superseded write p before the given read, at a time when
// no reply had shown p's copy v. The delete need not be part of the result, because tombstones are purged.
func (it *Item) wasStrandedDuringDelete(p int, v history.Version, read *history.Op) bool {
	if it.Writes[p].Op.Dot == v.Dot {
		return false
	}
	coverage := it.NewCertainCoverage()
	for d := p + 1; d < len(it.Writes); d++ {
		del := it.Writes[d].Op
		if del.Kind != history.Delete || del.Outcome != history.Done || read != nil && !HappensBefore(del, read) {
			continue
		}
		coverage.Add(d)
		if _, covered := coverage.CoveredBy(p); covered {
			return !slices.ContainsFunc(it.Reads, func(r *history.Op) bool {
				return r.Start <= del.End && slices.ContainsFunc(r.Versions, func(o history.Version) bool { return o.Dot == v.Dot })
			})
		}
	}
	return false
}
