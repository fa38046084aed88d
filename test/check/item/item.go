// Package item splits a history by item and answers the checkers' questions about each: which
// writes cover which, and which writes may legitimately be missing. Writes are identified by their
// index in [Item.Writes].
//
// A write covers (supersedes) another if its causal context was issued for that write or,
// transitively, for one that covers it. A delete without a context is ambiguous: the server reads
// the item first, and the history does not record the result. The package therefore computes both
// what a write certainly covers ([CertainCoverage], [Item.FindCovered]) and what it may cover
// ([PossibleCoverage], [Item.Missing]). To avoid false positives, a checker uses the former to
// report an unexpected version, and the latter to report a missing one. A set reads the item first too,
// so what the package says about the coverage of such a delete also holds for a set.
package item

import (
	"cmp"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// maxWriteDelay bounds how long after its start a write of unknown outcome may take effect: the
// retry window of its request ID plus a generous allowance for clock skew.
const maxWriteDelay = causal.RetryWindow + 30*time.Second

// Write is a recorded write that may have taken effect.
type Write struct {
	Op *history.Op
	// Saw holds the indexes of the writes that the client had seen, which are those that the
	// request's causal context was issued for. All of them precede this write.
	Saw []int
	// Dots lists, in ascending order, the dots under which the write was acknowledged or observed.
	// Several are legal: each coordinator that receives an attempt may create its own version, and
	// the request ID identifies them as one write.
	Dots []causal.Dot
	// Observed reports whether a read or a final replica contained the write.
	Observed bool
}

// TookEffect reports whether the write certainly took effect.
func (w *Write) TookEffect() bool { return w.Op.Outcome == history.Done || w.Observed }

// Item is the history of one item.
type Item struct {
	Key    history.Key
	Bucket history.Bucket
	Run    *history.Run
	// Writes holds the writes that were not refused, ordered by start time.
	Writes []Write
	// Refused holds the refused writes.
	Refused []*history.Op
	// Reads holds the successful reads, ordered by start time.
	Reads []*history.Op
	Final *history.FinalState // nil if the final state was not recorded
	// Duplicates holds the versions that were removed from Reads and Final because they may reappear.
	Duplicates []Duplicate

	indexByID       map[history.WriteID]int
	hasMemoryWrites bool // the bucket has writes that were acknowledged before fsync

	ownerChanges []history.OwnerChange // periods in which this item changed owners

	// quorumWrites holds the indexes of the writes that every later strict quorum read must
	// reflect, ordered by end time.
	quorumWrites []int
	// maxCoverLimit[p] is the highest coverLimit among the writes up to index p that certainly took
	// effect or are in another write's context. It only prunes searches.
	maxCoverLimit []time.Duration
	// repeatedDeletes holds the deletes that may have been applied twice, in start order, and
	// exposedToRetry marks the writes that their retries may have superseded.
	exposedToRetry         []bool
	repeatedDeletes        []*history.Op
	withoutRepeatedDeletes *Item // caches WithoutRepeatedDeletes

	walkID              int               // identifies the current graph traversal
	visited             []int             // for each write, the last traversal that visited it
	notCertainlyCovered map[coverKey]bool // caches negative results of certainlyCovers
	cannotCover         map[coverKey]bool // caches negative results of mayCover
}

// MaxViolations is the number of violations after which a checker may skip the rest of an item. One
// violation usually recurs in every later read.
const MaxViolations = 10

// SplitByKey splits a history into items, sorted by key. It includes items that appear only in Finals.
func SplitByKey(run *history.Run) []*Item {
	items := map[history.Key]*Item{}
	getItem := func(k history.Key) *Item {
		if items[k] == nil {
			items[k] = &Item{
				Key: k, Bucket: run.Buckets[k.Bucket], Run: run, indexByID: map[history.WriteID]int{},
				notCertainlyCovered: map[coverKey]bool{}, cannotCover: map[coverKey]bool{},
			}
		}
		return items[k]
	}
	memory := map[string]bool{}
	for i := range run.Ops {
		op := &run.Ops[i]
		it := getItem(op.Key)
		switch {
		case op.Kind == history.Read:
			if op.Outcome == history.Done {
				it.Reads = append(it.Reads, op)
			}
		case op.Outcome == history.Refused:
			it.Refused = append(it.Refused, op)
		default:
			it.Writes = append(it.Writes, Write{Op: op})
		}
		memory[op.Key.Bucket] = memory[op.Key.Bucket] || op.MemoryDurability
	}
	for i := range run.Finals {
		getItem(run.Finals[i].Key).Final = &run.Finals[i]
	}
	out := make([]*Item, 0, len(items))
	changes := ownerChanges(run)
	for _, it := range items {
		it.ownerChanges = changes(it.Key)
		it.hasMemoryWrites = memory[it.Key.Bucket]
		it.buildIndexes()
		it.dropDuplicates()
		out = append(out, it)
	}
	slices.SortFunc(out, func(a, b *Item) int { return compareKeys(a.Key, b.Key) })
	return out
}

func compareKeys(a, b history.Key) int {
	return cmp.Or(cmp.Compare(a.Bucket, b.Bucket), cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Sort, b.Sort))
}

func byStart(a, b *history.Op) int {
	return cmp.Or(cmp.Compare(a.Start, b.Start), cmp.Compare(a.Index, b.Index))
}

// buildIndexes sorts the operations and builds the causal graph and the lookup tables.
func (it *Item) buildIndexes() {
	slices.SortFunc(it.Writes, func(a, b Write) int { return byStart(a.Op, b.Op) })
	slices.SortFunc(it.Reads, byStart)
	for p := range it.Writes {
		w := &it.Writes[p]
		it.indexByID[w.Op.Write] = p
		it.addDot(p, w.Op.Dot)
	}
	it.ForEachVersion(func(v history.Version, _ *history.Op) {
		if p, ok := it.indexByID[v.Write]; ok {
			it.Writes[p].Observed = true
			it.addDot(p, v.Dot)
		}
	})
	for p := range it.Writes {
		it.resolveSeenWrites(p)
	}
	it.visited = make([]int, len(it.Writes))
	it.indexDeletes()
}

func (it *Item) addDot(p int, d causal.Dot) {
	w := &it.Writes[p]
	if i, found := slices.BinarySearchFunc(w.Dots, d, causal.Dot.Compare); !found && d != (causal.Dot{}) {
		w.Dots = slices.Insert(w.Dots, i, d)
	}
}

// resolveSeenWrites converts the write IDs in the Saw list of write p to indexes. A causal context can
// refer only to writes that began earlier.
func (it *Item) resolveSeenWrites(p int) {
	w := &it.Writes[p]
	for _, id := range w.Op.ContextWrites {
		if q, ok := it.indexByID[id]; ok && q < p {
			w.Saw = append(w.Saw, q)
		}
	}
}

func (it *Item) indexDeletes() {
	it.indexRepeatedDeletes()
	it.maxCoverLimit = make([]time.Duration, len(it.Writes))
	latest := time.Duration(-1)
	inContext := make([]bool, len(it.Writes))
	for _, w := range it.Writes {
		for _, q := range w.Saw {
			inContext[q] = true
		}
	}
	for p := range it.Writes {
		if inContext[p] || it.Writes[p].TookEffect() {
			latest = max(latest, it.coverLimit(p).viaRetry)
		}
		it.maxCoverLimit[p] = latest
		if it.seenByQuorum(p) {
			it.quorumWrites = append(it.quorumWrites, p)
		}
	}
	slices.SortStableFunc(it.quorumWrites, func(a, b int) int {
		return cmp.Compare(it.Writes[a].Op.End, it.Writes[b].Op.End)
	})
}

// WriteIndex returns the index of the write with the given ID.
func (it *Item) WriteIndex(id history.WriteID) (int, bool) {
	p, ok := it.indexByID[id]
	return p, ok
}

// WriteIndexes returns the indexes of the writes that created versions, skipping unrecorded writes.
func (it *Item) WriteIndexes(versions []history.Version) (out []int) {
	for _, v := range versions {
		if p, ok := it.indexByID[v.Write]; ok {
			out = append(out, p)
		}
	}
	return out
}

// ForEachVersion calls visit for every observed version, with the read that returned it. read is
// nil for the final read and the final replicas.
func (it *Item) ForEachVersion(visit func(v history.Version, read *history.Op)) {
	for _, op := range it.Reads {
		for _, v := range op.Versions {
			visit(v, op)
		}
	}
	if it.Final == nil {
		return
	}
	for _, v := range it.Final.Read {
		visit(v, nil)
	}
	for _, c := range it.Final.Copies {
		for _, v := range c.Versions {
			visit(v, nil)
		}
	}
}

// HappensBefore reports whether a ended before b began. If the two times are equal, only operations of the
// same session are ordered.
func HappensBefore(a, b *history.Op) bool {
	return a.End < b.Start || a.End == b.Start && a.Session == b.Session && a.Index < b.Index
}

// MayBePurged reports whether tombstone GC may have removed all traces of write p. That requires p
// to be a delete or possibly superseded by one, and both p and that delete to be at or below the GC
// threshold.
func (it *Item) MayBePurged(p int) bool {
	if !it.belowGCThreshold(p) {
		return false
	}
	if it.Writes[p].Op.Kind == history.Delete {
		return true
	}
	for d := range it.Writes {
		if it.Writes[d].Op.Kind != history.Delete || !it.belowGCThreshold(d) {
			continue
		}
		// In a single-version bucket the higher dot wins, regardless of causality.
		if it.Bucket.Policy.SingleVersion() && it.MayOutrank(d, p, it.highestDot(p)) ||
			len(it.Missing([]int{d}, []int{p})) == 0 {
			return true
		}
	}
	return false
}

// MayBePurgedBy is like MayBePurged, but only until the end of a read, which is nil for the final state.
// The purge cutoff trails the clock by the retry window; see causal.PurgeBefore.
func (it *Item) MayBePurgedBy(p int, read *history.Op) bool {
	return (read == nil || read.End-it.Writes[p].Op.Start > causal.RetryWindow) && it.MayBePurged(p)
}

// highestDot returns the highest known dot of write p, or zero.
func (it *Item) highestDot(p int) (d causal.Dot) {
	if dots := it.Writes[p].Dots; len(dots) > 0 {
		d = dots[len(dots)-1]
	}
	return d
}

// belowGCThreshold reports whether all known dots of write p are at or below Run.PurgedBefore.
func (it *Item) belowGCThreshold(p int) bool {
	dots := it.Writes[p].Dots
	return it.Run.PurgedBefore > 0 && (len(dots) == 0 || dots[len(dots)-1].HLC <= it.Run.PurgedBefore)
}

// MustSurvive reports whether write p or a successor must exist at the end: p was acknowledged or
// observed, and no crash, disk loss or tombstone GC excuses its absence.
func (it *Item) MustSurvive(p int) bool { return it.IsDurable(p) && !it.MayBePurged(p) }

// IsDurable reports whether the effect of write p is permanent: p was acknowledged or observed, and
// no crash or disk loss can have undone it. A delete stays durable after its tombstone is purged.
func (it *Item) IsDurable(p int) bool {
	w := &it.Writes[p]
	if w.Op.MemoryDurability && it.Run.Crashes > 0 {
		return false
	}
	lost := it.Run.DisksLostSince(w.Op.Start)
	if w.Op.Outcome == history.Done && (lost == 0 || w.Op.Acks > lost) {
		return true
	}
	return w.Observed && it.ObservedIsDurable(p)
}

// ObservedIsDurable reports whether observing write p in a read implies that p is durable.
func (it *Item) ObservedIsDurable(p int) bool {
	return it.Run.DisksLost == 0 && !(it.Run.Crashes > 0 && (it.hasMemoryWrites || it.Writes[p].Op.MemoryDurability))
}

// HedgeDelay is the duration after which a single attempt of a write may have reached a second
// coordinator, which creates another dot. The client may hedge to another node after 100 ms, and
// does not report the hedge if that node responds. The node that receives the request may do the
// same after 500 ms. The first coordinator, if it was paused, may still create its version when it
// resumes.
const HedgeDelay = 90 * time.Millisecond

// MayHaveUnknownDot reports whether write p may also exist under a dot that no client saw.
func (it *Item) MayHaveUnknownDot(p int) bool {
	op := it.Writes[p].Op
	return op.Outcome != history.Done || mayHaveSeveralAttempts(op)
}

// MayOutrank reports whether write p may have a dot greater than or equal to d, which is a dot of write q.
func (it *Item) MayOutrank(p, q int, d causal.Dot) bool {
	dots := it.Writes[p].Dots
	if len(dots) > 0 && dots[len(dots)-1].Compare(d) >= 0 {
		return true
	}
	return (len(dots) == 0 || it.MayHaveUnknownDot(p)) && (it.Bucket.Policy != history.LWW || it.MaxLead(p, q) >= 0)
}
