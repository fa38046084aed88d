package item

import (
	"slices"

	"github.com/starling-db/starling/test/history"
)

// minRetainedRequestIDs is the minimum number of recent writes whose request IDs an item retains in
// order to recognize duplicates.
const minRetainedRequestIDs = 64

// dropDuplicates removes from reads and final replicas the superseded versions that are allowed to
// reappear; see "Hot keys" in docs/concepts/conflicts.md. A write may reappear only if two
// coordinators each created a version for it, and so many writes followed (minRetainedRequestIDs)
// that its request ID was forgotten. A version is removed only if the same result contains a write
// that certainly supersedes it, so the removal cannot hide a lost write.
func (it *Item) dropDuplicates() {
	if it.Bucket.Policy != history.Siblings || len(it.Writes) <= minRetainedRequestIDs {
		return
	}
	for i, read := range it.Reads {
		if kept := it.withoutDuplicates(read.Versions, read); len(kept) < len(read.Versions) {
			it.Reads[i] = new(*read)
			it.Reads[i].Versions = kept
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
	if len(versions) < 2 {
		return versions
	}
	present := it.WriteIndexes(versions)
	return slices.DeleteFunc(slices.Clone(versions), func(v history.Version) bool {
		p, known := it.WriteIndex(v.Write)
		evictor := p + minRetainedRequestIDs
		if !known || len(it.Writes[p].Dots) < 2 || evictor >= len(it.Writes) ||
			read != nil && HappensBefore(read, it.Writes[evictor].Op) {
			return false
		}
		return slices.ContainsFunc(present, func(q int) bool {
			_, covers := it.FindCovered([]int{p, q})
			return q > p && covers
		})
	})
}
