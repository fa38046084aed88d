package item

import (
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// coverLimit bounds the writes that a delete without a causal context may supersede.
type coverLimit struct {
	// direct is the latest start of a write that the delete's own read may have returned.
	direct time.Duration
	// viaRetry is the latest start of a write that the retry of another delete may have returned, if
	// this delete may have superseded that one. It is at least direct.
	viaRetry time.Duration
}

var coversNothing = coverLimit{-1, -1}

func (l coverLimit) join(o coverLimit) coverLimit {
	return coverLimit{max(l.direct, o.direct), max(l.viaRetry, o.viaRetry)}
}

// isWithin reports whether a delete with the given limit may supersede write q.
func (it *Item) isWithin(q int, l coverLimit) bool {
	start := it.Writes[q].Op.Start
	return start <= l.direct || start <= l.viaRetry && it.exposedToRetry[q]
}

// coverLimit returns the limit of write p, which is coversNothing unless p is a set or a delete without a context.
func (it *Item) coverLimit(p int) coverLimit {
	op := it.Writes[p].Op
	if !op.ReplacesAll {
		return coversNothing
	}
	end := it.latestEffect(op)
	l := coverLimit{end, end}
	// A retry that misses its first attempt deletes the writes made since. If p has superseded the first
	// attempt, a merge drops the retry's tombstone by its request ID, and only p remains.
	for _, repeated := range it.repeatedDeletes {
		if repeated.Start <= l.viaRetry {
			l.viaRetry = max(l.viaRetry, it.latestEffect(repeated))
		}
	}
	return l
}

// indexRepeatedDeletes finds the deletes that may have been applied twice, around writes that began before their calls
// returned. That takes a retry that did not say so, a weak or sloppy quorum, or lost data.
func (it *Item) indexRepeatedDeletes() {
	it.exposedToRetry = make([]bool, len(it.Writes))
	for d, w := range it.Writes {
		if !w.Op.ReplacesAll || !it.mayHaveTwoEffects(d) {
			continue
		}
		end := it.latestEffect(w.Op)
		if it.retryFindsFirstAttempt(w.Op) || it.staysReplaced(d, end) {
			continue
		}
		it.repeatedDeletes = append(it.repeatedDeletes, w.Op)
		// A write whose context covers the delete carries its request ID. A retry that reads such a
		// write recognizes itself and leaves it alone (causal.State.OverwriteContext).
		knowsDelete := map[int]bool{d: true}
		for q := d + 1; q < len(it.Writes) && it.Writes[q].Op.Start <= end; q++ {
			knowsDelete[q] = slices.ContainsFunc(it.Writes[q].Saw, func(p int) bool { return knowsDelete[p] })
			it.exposedToRetry[q] = it.exposedToRetry[q] || !knowsDelete[q]
		}
	}
}

// IsRepeatedDelete reports whether write d is a set or a delete without a context that may have been applied twice.
func (it *Item) IsRepeatedDelete(d int) bool {
	return slices.Contains(it.repeatedDeletes, it.Writes[d].Op)
}

// mayHaveTwoEffects reports whether two attempts of write d may each have created a version. It assumes that without
// evidence only for an acknowledged write, whose attempts have little time.
func (it *Item) mayHaveTwoEffects(d int) bool {
	op := it.Writes[d].Op
	hasOtherDot := func(r history.ResendResult) bool { return r.Dot != (causal.Dot{}) && r.Dot != op.Dot }
	retriedInCall := op.Attempts > 1+len(op.Resends) || op.End-op.Start >= HedgeDelay
	return len(it.Writes[d].Dots) > 1 || slices.ContainsFunc(op.Resends, hasOtherDot) ||
		op.Outcome == history.Done && retriedInCall
}

// retryFindsFirstAttempt reports whether the read of every retry of a delete returns its request ID. Such
// a retry may get a second dot, but supersedes nothing new.
func (it *Item) retryFindsFirstAttempt(del *history.Op) bool {
	everyAttemptAcknowledged := del.Attempts == 1+len(del.Resends) && len(del.Resends) > 0
	return everyAttemptAcknowledged && readsOwners(del) && it.preReadReflects(del, del)
}

// DeletedValue reports whether delete d certainly superseded the value v, even if both have been purged.
func (it *Item) DeletedValue(d int, v history.Version) bool {
	q, known := it.WriteIndex(v.Write)
	if !known || v.Tombstone {
		return false
	}
	del, op := it.Writes[d].Op, it.Writes[q].Op
	hasOneCopy := len(it.Writes[q].Dots) == 1 && len(op.Resends) == 0 // see dropDuplicates
	return it.readsBeforeWrite(d) && hasOneCopy && HappensBefore(op, del) && it.preReadReflects(del, op)
}

// preReadReflects reports whether the read for del, a delete without a context, must reflect
// the earlier write op, until that is purged.
func (it *Item) preReadReflects(del, op *history.Op) bool {
	// The read falls back from a majority to the bucket's R.
	r, _ := it.Bucket.DefaultQuorums()
	return it.mustReflect(op, min(r, it.Bucket.N/2+1)) && !it.localPreReadMayMiss(del, op)
}

// localPreReadMayMiss reports whether the read for del stays in one datacenter, where it may miss the write op
// although a majority would not. See "Writes that read first" in docs/reference/edge-cases.md, and
// "Consistency across datacenters" in docs/concepts/guarantees.md.
func (it *Item) localPreReadMayMiss(del, op *history.Op) bool {
	return del.Level == history.LocalQuorum && op.Level != history.EachQuorum && !it.QuorumsOverlap(op, del.Quorum)
}

// mustReflect reports whether later reads of r owners must reflect what op wrote or returned,
// until that is purged. It is false if the item ever changes owners.
func (it *Item) mustReflect(op *history.Op, r int) bool {
	return it.QuorumsOverlap(op, r) && it.DataLossExcuse() == history.NoExcuse && len(it.ownerChanges) == 0
}
