package item

import (
	"slices"
	"time"

	"github.com/starling-db/starling/test/history"
)

// readsOwners reports whether only owners answered a read, or the reads that a write made.
func readsOwners(op *history.Op) bool { return op.Strict || op.ReadFromOwners }

// ownersAnswering returns the number of owners whose versions a read must have merged.
func (it *Item) ownersAnswering(read *history.Op) int {
	switch {
	case readsOwners(read):
		return read.Quorum
	case read.NeedsOwners && !read.Stale:
		return min(read.Quorum, (it.Bucket.N+1)/2)
	}
	return 0
}

// ownersAcknowledging returns the number of owners in the quorum of a write. While the owners change, a reply counts
// the fallbacks of only one layout.
func (it *Item) ownersAcknowledging(write *history.Op) int {
	switch {
	case write.Strict:
		return write.Quorum
	case write.Outcome == history.Done && len(it.ownerChanges) == 0:
		return min(write.Quorum, write.Acks-write.Fallbacks)
	}
	return 0
}

// hasOwnerQuorum reports whether op's own quorum consisted of owners, whether or not it asked for that.
func (it *Item) hasOwnerQuorum(op *history.Op) bool {
	if op.Kind == history.Read {
		return readsOwners(op)
	}
	return it.ownersAcknowledging(op) == op.Quorum
}

// HasOwnerMajority reports whether op's quorum was a majority of the owners.
func (it *Item) HasOwnerMajority(op *history.Op) bool {
	return it.hasOwnerQuorum(op) && op.Quorum > it.Bucket.N/2
}

// IsStrictMajority reports whether op, including the reads that it made, ran as if at a strict majority.
func (it *Item) IsStrictMajority(op *history.Op) bool {
	return it.HasOwnerMajority(op) && readsOwners(op)
}

// LooksUpRetries reports whether every retry of a write asks a majority of the owners about its request ID, and
// whether their answers and marks last. A change of owners is no exception.
func (it *Item) LooksUpRetries(op *history.Op) bool {
	return op.DeclaresRetries && it.IsStrictMajority(op) && it.DataLossExcuse() == history.NoExcuse
}

// staysReplaced reports whether a write that replaces one copy of write p, and begins by the given time, must
// replace all of them. Otherwise, that write may never have met a replica that has marked p's request ID.
func (it *Item) staysReplaced(p int, until time.Duration) bool {
	if !it.LooksUpRetries(it.Writes[p].Op) {
		return false
	}
	for q, w := range it.Writes {
		if w.Op.Start > until {
			break
		}
		mayReplace := q > p && !w.Op.Blind || w.Op.ReplacesAll && it.latestEffect(w.Op) >= it.Writes[p].Op.Start
		if mayReplace && !it.usesStrictMajorities(q) {
			return false
		}
	}
	return true
}

// usesStrictMajorities reports whether write q, and the read that issued its context, required majorities.
func (it *Item) usesStrictMajorities(q int) bool {
	op := it.Writes[q].Op
	if r, _ := it.Bucket.DefaultQuorums(); !it.IsStrictMajority(op) || op.ReplacesAll && r <= it.Bucket.N/2 {
		return false
	}
	read := it.contextRead(q)
	return read == nil || it.IsStrictMajority(read)
}

// contextRead returns the read that may have issued the context of write q, or nil. The history does not name
// it, but a session uses the context of its latest read or of its own write.
func (it *Item) contextRead(q int) *history.Op {
	w := &it.Writes[q]
	for _, r := range slices.Backward(it.Reads) {
		if r.Session == w.Op.Session && HappensBefore(r, w.Op) {
			if len(w.Saw) > 0 && slices.Equal(it.WriteIndexes(r.Versions), w.Saw) {
				return r
			}
			break
		}
	}
	return nil
}
