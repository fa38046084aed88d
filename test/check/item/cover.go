package item

import (
	"slices"

	"github.com/starling-db/starling/test/history"
)

// Missing returns the writes in wanted that the writes in from do not account for: they are not in
// from, and no write in from can have superseded them. All writes are given by index. The traversal
// of the causal graph stops as early as possible, which is after a few steps for writes that are
// close in time.
func (it *Item) Missing(from, wanted []int) []int {
	if len(wanted) > maxBatchTargets {
		return it.missingByFullTraversal(from, wanted)
	}
	if len(wanted) <= maxSingleTargets {
		return slices.DeleteFunc(slices.Clone(wanted), func(p int) bool { return it.mayCover(from, p) })
	}
	it.walkID++
	remaining := slices.DeleteFunc(slices.Clone(wanted), func(p int) bool { return slices.Contains(from, p) })
	stack := slices.Clone(from)
	for len(stack) > 0 && len(remaining) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if it.visited[p] == it.walkID {
			continue
		}
		it.visited[p] = it.walkID
		limit := it.coverLimit(p)
		remaining = slices.DeleteFunc(remaining, func(q int) bool { return q == p || it.isWithin(q, limit) })
		if len(remaining) == 0 {
			break
		}
		oldest := slices.Min(remaining)
		for _, q := range it.Writes[p].Saw {
			// Skip q if it started before the oldest wanted write, unless q or an earlier write is
			// a delete without a context that ran late enough to supersede the wanted write.
			if q >= oldest || it.maxCoverLimit[q] >= it.Writes[oldest].Op.Start {
				stack = append(stack, q)
			}
		}
	}
	return remaining
}

const (
	// maxBatchTargets is the largest number of wanted writes for which Missing uses one pruned
	// traversal. Above it, Missing traverses the whole causal graph.
	maxBatchTargets = 64
	// maxSingleTargets is the largest number of wanted writes that Missing searches for one by one,
	// caching negative results. The cache helps when a sibling is long-lived, because the same
	// search then recurs for every read.
	maxSingleTargets = 4
)

// mayCover reports whether target is in from or may be covered by a write in from.
func (it *Item) mayCover(from []int, target int) bool {
	if slices.Contains(from, target) {
		return true
	}
	it.walkID++
	var visited []coverKey
	stack := slices.Clone(from)
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		at := coverKey{write: p, target: target}
		switch {
		case p == target || it.isWithin(target, it.coverLimit(p)):
			return true
		case it.visited[p] == it.walkID || it.cannotCover[at]:
			continue
		}
		it.visited[p] = it.walkID
		visited = append(visited, at)
		for _, q := range it.Writes[p].Saw {
			// Skip q if it started before the target, unless q or an earlier write is a delete
			// without a context that ran late enough to supersede the target.
			if q >= target || it.maxCoverLimit[q] >= it.Writes[target].Op.Start {
				stack = append(stack, q)
			}
		}
	}
	for _, c := range visited {
		it.cannotCover[c] = true
	}
	return false
}

// missingByFullTraversal implements Missing with a full traversal.
func (it *Item) missingByFullTraversal(from, wanted []int) []int {
	m := it.NewPossibleCoverage()
	for _, p := range from {
		m.Add(p)
	}
	return slices.DeleteFunc(slices.Clone(wanted), m.Has)
}

// FindCovered returns a write in given that is certainly superseded by another write in given. It
// caches negative results, because the same siblings appear in many reads.
func (it *Item) FindCovered(given []int) (p int, found bool) { return it.findCovered(given, false) }

// FindCoveredAtOnce is like FindCovered, but only for versions that no replica can ever hold together. An optimistic set
// can stand beside an earlier write until its completion arrives.
func (it *Item) FindCoveredAtOnce(given []int) (p int, found bool) {
	return it.findCovered(given, true)
}

func (it *Item) findCovered(given []int, atOnce bool) (p int, found bool) {
	for _, target := range given {
		var visited []coverKey
		for _, p := range given {
			if p != target {
				visited, found = it.certainlyCovers(p, target, atOnce, visited)
			}
			if found {
				return target, true
			}
		}
		for _, c := range visited {
			it.notCertainlyCovered[c] = true
		}
	}
	return 0, false
}

// coverKey is a pair of indexes into Item.Writes. It is the key of the notCertainlyCovered cache,
// which holds the pairs whose first write is not known to supersede the second.
type coverKey struct {
	write, target int
	atOnce        bool
}

// certainlyCovers reports whether from certainly covers target. It appends the writes that it
// traversed to visited.
func (it *Item) certainlyCovers(from, target int, atOnce bool, visited []coverKey) ([]coverKey, bool) {
	it.walkID++
	stack := []int{from}
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		at := coverKey{p, target, atOnce}
		switch {
		case p == target || it.deleteCertainlyRead(p, target) && !(atOnce && it.mayBeOptimistic(p)):
			return visited, true
		case p < target || it.visited[p] == it.walkID || it.notCertainlyCovered[at]:
			continue
		}
		it.visited[p] = it.walkID
		visited = append(visited, at)
		stack = append(stack, it.Writes[p].Saw...)
	}
	return visited, false
}

// deleteCertainlyRead reports whether write p is a set or a delete without a context, and the read
// that the server performed for it certainly returned write q or a successor.
func (it *Item) deleteCertainlyRead(p, q int) bool {
	del, earlier := it.Writes[p].Op, it.Writes[q].Op
	return it.replacesEarlierWrites(p) && it.seenByQuorum(q) && HappensBefore(earlier, del) &&
		!it.localPreReadMayMiss(del, earlier)
}

// replacesEarlierWrites reports whether write p, if it has taken effect, covers what a majority had acknowledged before it.
func (it *Item) replacesEarlierWrites(p int) bool {
	return it.readsBeforeWrite(p) && (it.Writes[p].Op.Outcome == history.Done || !it.mayBeOptimistic(p))
}

// mayBeOptimistic reports whether write p may have been stored before any read.
func (it *Item) mayBeOptimistic(p int) bool {
	op := it.Writes[p].Op
	return op.MayBeOptimistic && it.Bucket.Policy == history.Siblings && op.Quorum > it.Bucket.N/2 && op.Level == "" && !op.HasToken
}

// readsBeforeWrite reports whether the server read enough owners before write p to meet every majority. A sloppy set
// may do without them, and so may a sloppy delete under last-write-wins.
func (it *Item) readsBeforeWrite(p int) bool {
	op := it.Writes[p].Op
	needsOwners := op.NeedsOwners && op.Kind == history.Delete && it.Bucket.Policy != history.LWW
	return op.ReplacesAll && (needsOwners || readsOwners(op))
}

// CertainCoverage tracks which writes are certainly covered (superseded) by a growing set of
// writes. The total cost of all Add calls is linear in the size of the item's causal graph.
type CertainCoverage struct {
	it        *Item
	coveredBy []int // index of the first covering write, or -1
	// numRead is the number of leading entries of Item.quorumWrites that are already marked,
	// because a delete without a causal context has certainly read them.
	numRead int
	// numReadLocally is the equivalent for deletes at local_quorum, which skip some of the entries.
	numReadLocally int
}

// NewCertainCoverage returns an empty CertainCoverage.
func (it *Item) NewCertainCoverage() *CertainCoverage {
	m := &CertainCoverage{it: it, coveredBy: make([]int, len(it.Writes))}
	for p := range m.coveredBy {
		m.coveredBy[p] = -1
	}
	return m
}

// CoveredBy returns the first added write that covers p.
func (m *CertainCoverage) CoveredBy(p int) (by int, covered bool) {
	return m.coveredBy[p], m.coveredBy[p] >= 0
}

// Add marks all writes that e certainly covers, excluding e itself.
func (m *CertainCoverage) Add(e int) {
	stack := m.markDirectlyCovered(nil, e, e)
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = m.markDirectlyCovered(stack[:len(stack)-1], p, e)
	}
}

// markDirectlyCovered marks the writes that p directly covers as covered by e, and pushes newly
// marked ones.
func (m *CertainCoverage) markDirectlyCovered(stack []int, p, e int) []int {
	mark := func(q int) {
		if m.coveredBy[q] < 0 {
			m.coveredBy[q] = e
			stack = append(stack, q)
		}
	}
	for _, q := range m.it.Writes[p].Saw {
		mark(q)
	}
	if !m.it.replacesEarlierWrites(p) {
		return stack
	}
	del, next := m.it.Writes[p].Op, &m.numRead
	if del.Level == history.LocalQuorum {
		next = &m.numReadLocally
	}
	for _, q := range m.it.quorumWrites[*next:] {
		if !HappensBefore(m.it.Writes[q].Op, del) {
			break
		}
		if m.it.deleteCertainlyRead(p, q) {
			mark(q)
		}
		*next++
	}
	return stack
}

// PossibleCoverage tracks a growing set of writes and all writes that they may cover (supersede).
// If a state contains the added writes or their successors, none of the covered writes can be
// reported as lost. The total cost of all Add calls is linear in the size of the item's causal
// graph.
type PossibleCoverage struct {
	it      *Item
	added   []bool
	covered []bool // transitively covered by the context of an added write
	// maxCoverLimit is the highest Item.coverLimit so far: a delete without a causal context may
	// cover any write within it.
	maxCoverLimit coverLimit
}

// NewPossibleCoverage returns an empty PossibleCoverage.
func (it *Item) NewPossibleCoverage() *PossibleCoverage {
	return &PossibleCoverage{it: it, added: make([]bool, len(it.Writes)), covered: make([]bool, len(it.Writes)),
		maxCoverLimit: coversNothing}
}

// Has reports whether p was added or may be covered by an added write.
func (m *PossibleCoverage) Has(p int) bool {
	return m.added[p] || m.covered[p] || m.it.isWithin(p, m.maxCoverLimit)
}

// CoveredByOther reports whether an added write other than p may cover p.
func (m *PossibleCoverage) CoveredByOther(p int) bool {
	return m.covered[p] || m.it.isWithin(p, m.maxCoverLimit) && m.it.coverLimit(p).viaRetry < m.maxCoverLimit.viaRetry
}

// Add adds write p and all writes that it may cover.
func (m *PossibleCoverage) Add(p int) {
	m.added[p] = true
	stack := []int{p}
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		m.maxCoverLimit = m.maxCoverLimit.join(m.it.coverLimit(p))
		for _, q := range m.it.Writes[p].Saw {
			if !m.covered[q] {
				m.covered[q] = true
				stack = append(stack, q)
			}
		}
	}
}

// EarliestDeleteByWrite determines whether a delete can explain why a read returned nothing. Such a read does
// not reveal tombstones, so the delete has to be inferred. For each write, the index stores the
// earliest delete that may have superseded it, or the write itself if it is a delete.
type EarliestDeleteByWrite struct {
	it          *Item
	firstDelete []*history.Op // nil if no delete may cover the write
	numMarked   int           // the writes before this index have a firstDelete, or are about to get one
}

// NewEarliestDeleteByWrite builds a EarliestDeleteByWrite from all deletes of the item.
func (it *Item) NewEarliestDeleteByWrite() *EarliestDeleteByWrite {
	h := &EarliestDeleteByWrite{it: it, firstDelete: make([]*history.Op, len(it.Writes))}
	for d := range it.Writes {
		if it.Writes[d].Op.Kind == history.Delete {
			h.markDeleted(d)
		}
	}
	return h
}

// markDeleted records delete d as firstDelete of itself and of all writes that it may cover, unless they already
// have one. That includes the writes that a covered set may have read before the delete took effect.
func (h *EarliestDeleteByWrite) markDeleted(d int) {
	writes, by := h.it.Writes, h.it.Writes[d].Op
	var stack []int
	visit := func(p int) {
		stack = append(stack, p)
		limit := h.it.coverLimit(p).direct
		if !h.it.IsRepeatedDelete(p) {
			limit = min(limit, h.it.latestEffect(by))
		}
		for ; h.numMarked < len(writes) && writes[h.numMarked].Op.Start <= limit; h.numMarked++ {
			stack = append(stack, h.numMarked)
		}
	}
	visit(d)
	for len(stack) > 0 {
		p := stack[len(stack)-1]
		stack = stack[:len(stack)-1]
		if h.firstDelete[p] == nil {
			h.firstDelete[p] = by
			if stack = append(stack, writes[p].Saw...); writes[p].Op.Kind == history.Put {
				visit(p)
			}
		}
	}
}

// MayBeDeleted reports whether a delete may explain the absence of write p from an empty read. A
// nil read denotes the final read.
func (h *EarliestDeleteByWrite) MayBeDeleted(p int, read *history.Op) bool {
	return h.firstDelete[p] != nil && (read == nil || h.firstDelete[p].Start <= read.End)
}
