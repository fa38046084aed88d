package session

import (
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// frontier implements requirements for buckets with siblings. It keeps only the maximal required
// writes, which are those that no other required write may have superseded.
type frontier struct {
	it       *item.Item
	hidden   *item.Hidden
	implied  *item.Implied
	required []event
}

func newFrontier(it *item.Item) *frontier {
	return &frontier{it: it, hidden: it.NewHidden(), implied: it.NewImplied()}
}

func (f *frontier) add(e event) {
	if f.implied.Has(e.writeIndex) {
		return
	}
	f.implied.Add(e.writeIndex)
	f.required = append(slices.DeleteFunc(f.required, func(o event) bool { return f.implied.ByOther(o.writeIndex) }), e)
}

func (f *frontier) firstUnmet(read *history.Op, own []event) (event, bool) {
	demanded := slices.Concat(f.required, own)
	if len(read.Versions) == 0 {
		i := slices.IndexFunc(demanded, func(e event) bool { return !f.hidden.MayBeHidden(e.writeIndex, read) })
		if i < 0 {
			return event{}, false
		}
		return demanded[i], true
	}
	places := make([]int, len(demanded))
	for i, e := range demanded {
		places[i] = e.writeIndex
	}
	missing := f.it.Missing(f.it.Indexes(read.Versions), places)
	if len(missing) == 0 {
		return event{}, false
	}
	return demanded[slices.Index(places, missing[0])], true
}

// highestDot implements requirements for single-version buckets: a read must return a dot that is
// at least the highest required so far.
type highestDot struct {
	it      *item.Item
	deletes []int
	highest event
}

func newHighestDot(it *item.Item) *highestDot {
	n := &highestDot{it: it}
	for p := range it.Writes {
		if it.Writes[p].Op.Kind == history.Delete {
			n.deletes = append(n.deletes, p)
		}
	}
	return n
}

func (n *highestDot) add(e event) {
	if e.version.Dot.Compare(n.highest.version.Dot) > 0 {
		n.highest = e
	}
}

func (n *highestDot) firstUnmet(read *history.Op, own []event) (event, bool) {
	top := n.highest
	for _, e := range own {
		if e.version.Dot.Compare(top.version.Dot) > 0 {
			top = e
		}
	}
	if top.version.Dot == (causal.Dot{}) {
		return event{}, false
	}
	for _, v := range read.Versions {
		if v.Dot.Compare(top.version.Dot) >= 0 {
			return event{}, false
		}
	}
	return top, len(read.Versions) > 0 || !n.mayBeDeleted(top, read)
}

// mayBeDeleted reports whether an empty read may have found a tombstone no older than e.
func (n *highestDot) mayBeDeleted(e event, read *history.Op) bool {
	return e.version.Tombstone || slices.ContainsFunc(n.deletes, func(d int) bool {
		return n.it.Writes[d].Op.Start <= read.End && n.it.MayBeAbove(d, e.version.Dot)
	})
}
