package item

import (
	"cmp"
	"slices"
	"sort"

	"github.com/starling-db/starling/test/history"
)

// LocalDelete excuses a delete without a context whose read at local_quorum may have missed a write.
const LocalDelete history.Excuse = "delete at local_quorum"

// SurvivalExcuse returns the reason why write p, which took effect, need not exist at the end.
func (it *Item) SurvivalExcuse(p int) history.Excuse {
	if excuse := it.DurabilityExcuse(p); excuse != history.NoExcuse || !it.MayBePurged(p) {
		return excuse
	}
	return history.Purged
}

// DurabilityExcuse returns the reason why write p, which took effect, may have been undone.
func (it *Item) DurabilityExcuse(p int) history.Excuse {
	switch {
	case it.IsDurable(p):
		return history.NoExcuse
	case it.Run.DisksLost == 0 || it.Run.Crashes > 0 && it.Writes[p].Op.MemoryDurability:
		return history.MemoryCrash
	}
	return history.LostDisk
}

// DataLossExcuse returns the reason why a version of the item may have vanished after a client saw it.
func (it *Item) DataLossExcuse() history.Excuse {
	switch {
	case it.Run.DisksLost > 0:
		return history.LostDisk
	case it.Run.Crashes > 0 && it.hasMemoryWrites:
		return history.MemoryCrash
	}
	return history.NoExcuse
}

// FinalStateExcuse returns history.NoFinalState if the item has no final state.
func (it *Item) FinalStateExcuse() history.Excuse {
	if it.Final == nil {
		return history.NoFinalState
	}
	return history.NoExcuse
}

// Overwrites returns the writes that must supersede another write: those with a causal context, and
// the sets and deletes without one that follow an acknowledged write. It maps each index to the reason why
// their read may nevertheless have missed the latest of those writes.
func (it *Item) Overwrites() map[int]history.Excuse {
	out := map[int]history.Excuse{}
	r := it.Bucket.N/2 + 1
	earlier := it.overlapping(it.WriteOps(func(int) bool { return true }), r)
	for p, w := range it.Writes {
		if len(w.Saw) > 0 {
			out[p] = history.NoExcuse
		} else if last := lastBefore(earlier, w.Op); last != nil && it.readsBeforeWrite(p) {
			q := it.indexByID[last.Write]
			if out[p] = history.NoExcuse; !it.seenByQuorum(q) {
				out[p] = cmp.Or(it.visibilityExcuse(last), history.ChangedOwners)
			} else if it.localPreReadMayMiss(w.Op, last) {
				out[p] = LocalDelete
			}
		} else if w.Op.ReplacesAll && slices.ContainsFunc(it.Writes[:p], func(o Write) bool {
			return o.Op.Outcome == history.Done && HappensBefore(o.Op, w.Op)
		}) {
			out[p] = history.NoOwnerQuorum
		}
	}
	return out
}

// WriteOps returns the operations of the writes whose index keep accepts.
func (it *Item) WriteOps(keep func(p int) bool) (out []*history.Op) {
	for p := range it.Writes {
		if keep(p) {
			out = append(out, it.Writes[p].Op)
		}
	}
	return out
}

// CountReadsAfterOverwrites counts the reads that must reflect one of the given writes, which
// have the form of the result of Overwrites.
func (it *Item) CountReadsAfterOverwrites(tally history.Tally, overwrites map[int]history.Excuse) {
	for _, o := range it.Obligations(it.WriteOps(func(p int) bool { _, ok := overwrites[p]; return ok })) {
		tally.Count(cmp.Or(o.Excuse, overwrites[it.indexByID[o.Earlier.Write]]), 1)
	}
}

// Obligation is the latest operation that a read should reflect.
type Obligation struct {
	Earlier *history.Op
	// Excuse is the reason why the read need not reflect Earlier. It may still be held to other operations.
	Excuse history.Excuse
}

// Obligations returns the obligation of each read that began after one of the given operations
// had ended with an overlapping quorum.
func (it *Item) Obligations(ops []*history.Op) map[*history.Op]Obligation {
	out := map[*history.Op]Obligation{}
	overlappingByR := map[int][]*history.Op{}
	excuses := map[*history.Op]history.Excuse{} // caches visibilityExcuse
	for _, read := range it.Reads {
		owners := it.ownersAnswering(read)
		r := cmp.Or(owners, read.Quorum)
		if _, ok := overlappingByR[r]; !ok {
			overlappingByR[r] = it.overlapping(ops, r)
		}
		last := lastBefore(overlappingByR[r], read)
		if last == nil {
			continue
		}
		if owners == 0 {
			out[read] = Obligation{last, history.NoOwnerQuorum}
			continue
		}
		if _, ok := excuses[last]; !ok {
			excuses[last] = it.visibilityExcuse(last)
		}
		out[read] = Obligation{last, cmp.Or(excuses[last], it.ownerChangeExcuse(last, read))}
	}
	return out
}

// QuorumsOverlap reports whether every read of r owners intersects the owners that hold the
// version that op wrote or returned, provided that no data is lost and the owners do not change.
func (it *Item) QuorumsOverlap(op *history.Op, r int) bool {
	owners := 0
	switch {
	case op.Kind != history.Read:
		owners = it.ownersAcknowledging(op)
	case readsOwners(op): // a sloppy read may leave its result on fallbacks, even if the owners have confirmed it
		owners = it.minOwnersAfterRead(op.Quorum)
	}
	return op.Outcome == history.Done && owners > 0 && owners+r > it.Bucket.N
}

// overlapping returns the operations whose quorums overlap a read of r replicas, ordered by end time.
func (it *Item) overlapping(ops []*history.Op, r int) []*history.Op {
	ops = slices.DeleteFunc(slices.Clone(ops), func(op *history.Op) bool { return !it.QuorumsOverlap(op, r) })
	slices.SortStableFunc(ops, func(a, b *history.Op) int { return cmp.Compare(a.End, b.End) })
	return ops
}

// lastBefore returns the last of the operations, ordered by end time, that ended before op began, or nil.
func lastBefore(ops []*history.Op, op *history.Op) *history.Op {
	if i := sort.Search(len(ops), func(i int) bool { return ops[i].End >= op.Start }); i > 0 {
		return ops[i-1]
	}
	return nil
}

// visibilityExcuse returns the reason why no read is required to reflect what op wrote or returned.
func (it *Item) visibilityExcuse(op *history.Op) history.Excuse {
	if op.Kind == history.Read || it.Run.DisksLost > 0 {
		return it.DataLossExcuse()
	}
	return it.SurvivalExcuse(it.indexByID[op.Write])
}

// ownerChangeExcuse returns history.ChangedOwners if ReadGroup exempts read from reflecting an earlier
// operation, which has no visibilityExcuse.
func (it *Item) ownerChangeExcuse(earlier, read *history.Op) history.Excuse {
	g := ReadGroup{R: it.ownersAnswering(read), it: it, staleCutoff: it.staleCutoff(read)}
	mustSee := g.isUnaffectedWrite(earlier)
	if earlier.Kind == history.Read {
		mustSee = g.MustSeeResultOf(earlier)
	}
	if !mustSee || it.hasNoFreshnessGuarantee(read) {
		return history.ChangedOwners
	}
	return history.NoExcuse
}

// WithoutRepeatedDeletes returns a view of the item in which no delete supersedes a write by way of
// another delete's retry. It returns nil if that makes no difference.
func (it *Item) WithoutRepeatedDeletes() *Item {
	if len(it.repeatedDeletes) > 0 && it.withoutRepeatedDeletes == nil {
		view := *it
		view.repeatedDeletes, view.cannotCover = nil, map[coverKey]bool{}
		view.visited = make([]int, len(it.Writes))
		it.withoutRepeatedDeletes = &view
	}
	return it.withoutRepeatedDeletes
}

// MissingExcuse returns history.RepeatedDelete if Missing accounts for one of the wanted writes only
// because a delete took effect twice.
func (it *Item) MissingExcuse(from, wanted []int) history.Excuse {
	view := it.WithoutRepeatedDeletes()
	if view != nil && len(view.Missing(from, wanted)) > len(it.Missing(from, wanted)) {
		return history.RepeatedDelete
	}
	return history.NoExcuse
}
