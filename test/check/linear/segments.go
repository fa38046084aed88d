package linear

import (
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// segmentsByContext splits the history of an item with siblings into segments of causally ordered
// writes. The rank of a write is its index.
func segmentsByContext(it *item.Item, g *item.ReadGroup) (out []*segment) {
	seen := map[int]bool{}
	for p := range it.Writes {
		for _, q := range it.Writes[p].Saw {
			seen[q] = true
		}
	}
	tombstone := func(p int) bool { return it.Writes[p].Op.Kind == history.Delete }
	current := &segment{readQuorum: g.R, initialRank: noVersion, isTombstone: tombstone}
	from := time.Duration(-1)
	finish := func(to time.Duration) {
		if current == nil {
			return
		}
		current.addReads(it, g, from, to)
		current.boundOpenEndedWrites()
		out, current = append(out, current), nil
	}
	covered := it.NewCertainCoverage()
	var concurrent []int // writes that no other write covers
	for p := range it.Writes {
		w := &it.Writes[p]
		// An unobserved delete may still have taken effect, because reads omit lone tombstones.
		if !w.TookEffect() && !seen[p] && !tombstone(p) {
			continue
		}
		covered.Add(p)
		concurrent = slices.DeleteFunc(concurrent, func(q int) bool { _, ok := covered.CoveredBy(q); return ok })
		ordered := len(concurrent) == 0
		concurrent = append(concurrent, p)
		switch {
		case !ordered:
			finish(w.Op.Start)
		case current != nil:
			current.addWrite(it, p, p, w.Op.Start, g.MustSeeWrite(p))
		case g.MustSeeWrite(p):
			current, from = &segment{readQuorum: g.R, initialRank: p, isTombstone: tombstone}, w.Op.End
		}
	}
	finish(never)
	return out
}

func (s *segment) addWrite(it *item.Item, p, rank int, start time.Duration, acknowledged bool) {
	st := segmentOp{isWrite: true, rank: rank, start: start, end: never, op: it.Writes[p].Op}
	if acknowledged {
		st.end = st.op.End
	}
	s.steps = append(s.steps, st)
}

// addReads adds the group's reads that lie strictly between from and to.
func (s *segment) addReads(it *item.Item, g *item.ReadGroup, from, to time.Duration) {
	for _, op := range g.Reads {
		if op.Start <= from || op.End >= to {
			continue
		}
		indexes := it.WriteIndexes(op.Versions)
		if len(indexes) != len(op.Versions) {
			continue // package phantom reports unrecorded writes
		}
		st := segmentOp{rank: noVersion, hasSiblings: len(indexes) > 1, start: op.Start, end: op.End, op: op}
		if len(indexes) > 0 {
			st.rank = slices.Max(indexes)
		}
		s.steps = append(s.steps, st)
	}
}

// segmentByDot returns the whole history of a last-write-wins item as one segment. The rank of a
// version is the position of its dot among all observed dots.
func segmentByDot(it *item.Item, g *item.ReadGroup) *segment {
	var dots []causal.Dot
	for p := range it.Writes {
		dots = append(dots, it.Writes[p].Dots...)
	}
	slices.SortFunc(dots, causal.Dot.Compare)
	dots = slices.Compact(dots)
	rank := func(d causal.Dot) (int, bool) { return slices.BinarySearchFunc(dots, d, causal.Dot.Compare) }
	tombstones := make([]bool, len(dots))
	s := &segment{readQuorum: g.R, initialRank: noVersion, isTombstone: func(rank int) bool { return tombstones[rank] }}
	// From this time on, a tombstone with an unknown dot may exist, so empty reads are ignored.
	unknownDeleteStart := never
	for p := range it.Writes {
		w := &it.Writes[p]
		for _, d := range w.Dots {
			at, _ := rank(d)
			tombstones[at] = w.Op.Kind == history.Delete
			s.addWrite(it, p, at, w.Op.Start, d == w.Op.Dot && g.MustSeeWrite(p))
		}
		if w.Op.Kind == history.Delete && (len(w.Dots) == 0 || it.MayHaveUnknownDot(p)) {
			unknownDeleteStart = min(unknownDeleteStart, w.Op.Start)
		}
	}
	for _, op := range g.Reads {
		if len(op.Versions) == 0 && op.End >= unknownDeleteStart {
			continue
		}
		st := segmentOp{rank: noVersion, hasSiblings: len(op.Versions) > 1, start: op.Start, end: op.End, op: op}
		if len(op.Versions) > 0 {
			at, known := rank(op.Versions[0].Dot)
			if !known {
				continue // package phantom reports unrecorded writes
			}
			st.rank = at
		}
		s.steps = append(s.steps, st)
	}
	s.boundOpenEndedWrites()
	return s
}
