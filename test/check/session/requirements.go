package session

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// PurgedBesideSibling excuses a read that returns a live sibling without a tombstone that was required.
const PurgedBesideSibling history.Excuse = "tombstone purged beside a sibling"

// siblingRequirements implements requirements for buckets with siblings. It keeps only the maximal required
// writes, which are those that no other required write may have superseded.
type siblingRequirements struct {
	it       *item.Item
	deletes  *item.EarliestDeleteByWrite
	coverage *item.PossibleCoverage
	required []observation
	// withoutRetries tracks the same requirements for Item.WithoutRepeatedDeletes, if that exists.
	withoutRetries *siblingRequirements
}

func newSiblingRequirements(it *item.Item) *siblingRequirements {
	f := &siblingRequirements{it: it, deletes: it.NewEarliestDeleteByWrite(), coverage: it.NewPossibleCoverage()}
	if view := it.WithoutRepeatedDeletes(); view != nil {
		f.withoutRetries = newSiblingRequirements(view)
	}
	return f
}

func (f *siblingRequirements) add(e observation) {
	if f.withoutRetries != nil {
		f.withoutRetries.add(e)
	}
	if f.coverage.Has(e.writeIndex) {
		return
	}
	f.coverage.Add(e.writeIndex)
	f.required = append(slices.DeleteFunc(f.required,
		func(o observation) bool { return f.coverage.CoveredByOther(o.writeIndex) }), e)
}

func (f *siblingRequirements) firstUnmet(read *history.Op, own []observation) verdict {
	v := f.check(read, own)
	if v.unmet == nil && f.withoutRetries != nil && f.withoutRetries.check(read, own).unmet != nil {
		v.excuse = history.RepeatedDelete
	}
	return v
}

func (f *siblingRequirements) check(read *history.Op, own []observation) (v verdict) {
	required := slices.Concat(f.required, own)
	if len(read.Versions) == 0 {
		i := slices.IndexFunc(required, func(e observation) bool { return !f.deletes.MayBeDeleted(e.writeIndex, read) })
		if i >= 0 {
			v.unmet = &required[i]
		}
		return v
	}
	indexes := make([]int, len(required))
	for i, e := range required {
		indexes[i] = e.writeIndex
	}
	returned := f.it.WriteIndexes(read.Versions)
	for _, p := range f.it.Missing(returned, indexes) {
		e := &required[slices.Index(indexes, p)]
		if f.isUnderPurgedTombstone(e, read, returned) {
			v.excuse = PurgedBesideSibling
			continue
		}
		if !f.isPurgedTombstone(p, read, returned) {
			return verdict{unmet: e}
		}
		if lost := f.lostSibling(e, read, returned); lost != nil {
			return verdict{unmet: lost}
		}
		v.excuse = PurgedBesideSibling
	}
	return v
}

// isPurgedTombstone reports whether write p is a delete whose tombstone may have been purged before a read
// ended, and the read returned nothing that p has deleted.
func (f *siblingRequirements) isPurgedTombstone(p int, read *history.Op, returned []int) bool {
	if f.it.Writes[p].Op.Kind != history.Delete || !f.it.MayBePurgedBy(p, read) {
		return false
	}
	_, returnsDeleted := f.it.FindCovered(append(slices.Clip(returned), p))
	return !returnsDeleted && !slices.ContainsFunc(read.Versions, func(v history.Version) bool { return f.it.DeletedValue(p, v) })
}

// isUnderPurgedTombstone reports whether a value that an earlier read returned may have been deleted since, by a
// tombstone that was purged before any read returned it. Only a read makes such a tombstone a requirement.
func (f *siblingRequirements) isUnderPurgedTombstone(e *observation, read *history.Op, returned []int) bool {
	if e.version.Tombstone {
		return false
	}
	for d, w := range f.it.Writes {
		if f.isPurgedTombstone(d, read, returned) && !returnsWrite(e.op, w.Op.Write) &&
			len(f.it.Missing([]int{d}, []int{e.writeIndex})) == 0 {
			return true
		}
	}
	return false
}

// lostSibling returns a value that an earlier read returned beside a purged tombstone, and that read
// lacks. The requirements may omit that value, because a delete without a context may cover any earlier
// write. A delete has not covered its own sibling, however, unless another attempt read the item again.
func (f *siblingRequirements) lostSibling(tombstone *observation, read *history.Op, returned []int) *observation {
	if d := tombstone.writeIndex; f.it.MayHaveUnknownDot(d) || len(f.it.Writes[d].Dots) > 1 {
		return nil
	}
	successors := slices.Clone(returned)
	for d, w := range f.it.Writes {
		// The tombstone of a repeated delete can vanish without a purge; see history.RepeatedDelete.
		if d != tombstone.writeIndex && w.Op.Kind == history.Delete && (f.it.IsRepeatedDelete(d) || f.it.MayBePurgedBy(d, read)) {
			successors = append(successors, d)
		}
	}
	for _, v := range tombstone.op.Versions {
		if p, ok := f.it.WriteIndex(v.Write); ok && !v.Tombstone && len(f.it.Missing(successors, []int{p})) > 0 {
			return &observation{p, tombstone.op, v}
		}
	}
	return nil
}

// lwwRequirements implements requirements for single-version buckets: a read must return a dot that is
// at least the highest required so far.
type lwwRequirements struct {
	it      *item.Item
	deletes []int
	highest observation
}

func newLWWRequirements(it *item.Item) *lwwRequirements {
	n := &lwwRequirements{it: it}
	for p := range it.Writes {
		if it.Writes[p].Op.Kind == history.Delete {
			n.deletes = append(n.deletes, p)
		}
	}
	return n
}

func (n *lwwRequirements) add(e observation) {
	if e.version.Dot.Compare(n.highest.version.Dot) > 0 {
		n.highest = e
	}
}

func (n *lwwRequirements) firstUnmet(read *history.Op, own []observation) verdict {
	top := n.highest
	for _, e := range own {
		if e.version.Dot.Compare(top.version.Dot) > 0 {
			top = e
		}
	}
	if top.version.Dot == (causal.Dot{}) {
		return verdict{}
	}
	for _, v := range read.Versions {
		if v.Dot.Compare(top.version.Dot) >= 0 {
			return verdict{}
		}
	}
	if len(read.Versions) == 0 && n.mayBeDeleted(top, read) {
		return verdict{}
	}
	return verdict{unmet: &top}
}

// mayBeDeleted reports whether an empty read may have found a tombstone no older than e.
func (n *lwwRequirements) mayBeDeleted(e observation, read *history.Op) bool {
	return e.version.Tombstone || slices.ContainsFunc(n.deletes, func(d int) bool {
		return n.it.Writes[d].Op.Start <= read.End && n.it.MayOutrank(d, e.writeIndex, e.version.Dot)
	})
}
