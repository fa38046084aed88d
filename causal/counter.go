package causal

import (
	"cmp"
	"errors"
	"fmt"
	"math/big"
	"slices"
	"time"
)

// A counter is a state-based CRDT that is stored in the values of ordinary versions. Replicas keep
// concurrent versions as siblings, and a reader joins their values. On each write, the coordinator
// joins the values of all its versions into one new version, which replaces them.
//
// Invariant: a version's value includes the increments of every version that it replaces. Counter
// versions therefore have no request ID. With an ID, a retry would replace the first attempt's
// version even if the retry's coordinator had never seen that version. The increments in that
// version would be lost. See docs/internals/data-types.md.

const (
	// MaxCounterWriters is the maximum number of writers (client-side sources of increments) for
	// which a counter stores a separate running total, or [Tally]. The totals of expired writers
	// are eventually combined into one sum, and then no longer count toward the limit.
	MaxCounterWriters = 4096
	// reservedCounterWriters is the capacity beyond MaxCounterWriters that only long-lived writers
	// and resets may use, so that single-use writers cannot lock them out.
	reservedCounterWriters = 1024
	// MaxCounterWritersForNodes is the number of writers at which a counter rejects even the nodes' own.
	// No writer is folded while an owner is down, so clients can fill a counter in minutes. They then
	// increment through the nodes, each of which needs only 160 writers a day.
	//
	// Limits apply to new writers and never to merges. This one leaves capacity after three sides of a
	// network partition have each filled the counter, and keeps the tallies below 1 MiB.
	MaxCounterWritersForNodes = 4 * (MaxCounterWriters + reservedCounterWriters)
	// CounterWriterLifetime is how long a client may increment a counter under one writer ID (see
	// [Tally]). The ID contains the writer's expiration time. In every request, that time must be
	// at most CounterWriterLifetime after the request's timestamp.
	CounterWriterLifetime = 10 * time.Minute

	// deletedCounterExpiry is the ExpiresAt of a deleted counter, a time that is always in the
	// past. The version must be hidden from readers, but must keep its value, which records the
	// canceled increments. A tombstone has no value, so the version is marked as expired instead.
	deletedCounterExpiry HLC = 1
)

var (
	// ErrTooManyWriters matches every [WriterLimitError].
	ErrTooManyWriters = errors.New("causal: the counter has too many recent writers")
	// ErrWriterClosed indicates that a writer's lifetime has ended, so the counter accepts no more
	// updates from that writer.
	ErrWriterClosed = errors.New("causal: the counter writer is closed")
)

// WriterLimitError indicates that a counter has no capacity for a new writer.
type WriterLimitError struct {
	Writers int // the number of writers that the counter has
	Limit   int // the limit for the kind of writer that was rejected
}

func (e *WriterLimitError) Error() string {
	return fmt.Sprintf("%v (%d, maximum %d)", ErrTooManyWriters, e.Writers, e.Limit)
}

// Unwrap returns [ErrTooManyWriters].
func (e *WriterLimitError) Unwrap() error { return ErrTooManyWriters }

// Tally is the running total of one writer's increments to one counter. A writer is a client-side
// source of increments with a limited lifetime. It sends its whole total with every write, so a
// retry is never counted twice.
type Tally struct {
	// Writer identifies the writer. Its timestamp is the end of the writer's lifetime.
	Writer RequestID
	// Sequence numbers the totals that a writer sends, starting at 1. The Tally with the highest
	// number supersedes the others.
	Sequence uint64
	Total    int64 // sum of the writer's increments so far
}

// CounterWrite is an increment, put or delete in a counter bucket.
type CounterWrite struct {
	Tally // the writer's running total, including this write
	// LongLived is set if the writer serves more than one request.
	LongLived bool
	// NodeWriter is set if the writer belongs to a node, and raises the limit to [MaxCounterWritersForNodes].
	NodeWriter bool
	// Reset makes the write a set or a delete. It cancels the increments in ReadState, and no others. Of
	// concurrent sets, only the Total of the latest counts.
	Reset bool
	// ReceivedAt is the coordinator's time before it read ReadState, and orders the resets of a counter.
	ReceivedAt HLC
	// ReadState is the state that the coordinator read from the replicas, if Reset is set. It must be
	// merged into the item before the write is applied.
	ReadState State
	// Others holds further increments that share this write's version. With this one, there must be at most
	// [MaxSharedIncrements].
	Others []Write
}

// MaxSharedIncrements is the maximum number of increments in one write.
const MaxSharedIncrements = 64

// IncrementSet is a bit set of the increments in one write. Position 0 is the write's own increment, and
// those of [CounterWrite.Others] follow.
type IncrementSet uint64

// Has reports whether s includes the increment at a position.
func (s IncrementSet) Has(position int) bool { return s&(1<<position) != 0 }

// writerLimit returns the number of writers at which a counter rejects w, if w's writer is new.
func (w *CounterWrite) writerLimit() int {
	if w.NodeWriter {
		return MaxCounterWritersForNodes
	}
	if w.LongLived || w.Reset {
		return MaxCounterWriters + reservedCounterWriters
	}
	return MaxCounterWriters
}

// foldedTallies replaces the tallies (running totals) of expired writers with a single sum, which keeps a
// counter small. It includes every writer whose ID has a timestamp from firstMillis to lastMillis.
// The zero value includes no writer. The sum is immutable, and may exceed 64 bits.
type foldedTallies struct {
	firstMillis, lastMillis int64 // earliest and latest expiration time of the writers, in Unix ms
	sum                     *big.Int
}

// compare orders two sums of expired writers. The sum that includes the later-expiring writer is
// greater. The other fields break ties, so that all replicas choose the same sum.
func (f foldedTallies) compare(o foldedTallies) int {
	c := cmp.Or(cmp.Compare(f.lastMillis, o.lastMillis), cmp.Compare(f.firstMillis, o.firstMillis))
	if c != 0 || f.lastMillis == 0 {
		return c
	}
	return f.sum.Cmp(o.sum)
}

// tallySet is an immutable set of increments. It holds one sum for all expired writers (the fold),
// and a running total (a Tally) for each other writer.
type tallySet struct {
	folded  foldedTallies
	tallies []Tally // one per writer that is not included in folded, sorted by writer ID
}

// splitTallies splits a sorted list by the timestamp in each writer's ID. The first result holds
// the tallies with timestamps up to and including ms, and the second holds the rest.
func splitTallies(tallies []Tally, ms int64) (upTo, after []Tally) {
	i, _ := slices.BinarySearchFunc(tallies, ms+1, func(t Tally, ms int64) int {
		return cmp.Compare(t.Writer.Millis(), ms)
	})
	return tallies[:i], tallies[i:]
}

// join returns the union of s and o. Each set has one sum for its expired writers (the fold), and
// join keeps the sum that includes the later-expiring writer. For each writer outside that sum,
// join keeps the latest running total.
func (s tallySet) join(o tallySet) tallySet {
	if s.folded.compare(o.folded) < 0 {
		s, o = o, s
	}
	a := s.tallies
	_, b := splitTallies(o.tallies, s.folded.lastMillis)
	joined := make([]Tally, 0, max(len(a), len(b))+1)
	for len(a) > 0 && len(b) > 0 {
		switch a[0].Writer.Compare(b[0].Writer) {
		case -1:
			joined, a = append(joined, a[0]), a[1:]
		case 1:
			joined, b = append(joined, b[0]), b[1:]
		default:
			joined, a, b = append(joined, newerTally(a[0], b[0])), a[1:], b[1:]
		}
	}
	return tallySet{s.folded, append(append(joined, a...), b...)}
}

// with returns the union of s and one tally.
func (s tallySet) with(t Tally) tallySet { return s.join(tallySet{tallies: []Tally{t}}) }

// newerTally returns the newer of two running totals from the same writer, by sequence number. The
// total breaks ties, so that replicas agree even if a faulty client reuses a sequence number.
func newerTally(a, b Tally) Tally {
	if cmp.Or(cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Total, b.Total)) < 0 {
		return b
	}
	return a
}

// sequenceOf returns the sequence number of a writer's tally, or 0 if s has none.
func (s tallySet) sequenceOf(writer RequestID) uint64 {
	i, found := slices.BinarySearchFunc(s.tallies, writer, func(t Tally, w RequestID) int {
		return t.Writer.Compare(w)
	})
	if !found {
		return 0
	}
	return s.tallies[i].Sequence
}

// within returns the part of s that o includes too.
func (s tallySet) within(o tallySet) tallySet {
	if s.folded.firstMillis != o.folded.firstMillis {
		s.folded = foldedTallies{}
	}
	s.tallies = slices.DeleteFunc(slices.Clone(s.tallies), func(t Tally) bool {
		isFolded := o.folded.firstMillis <= t.Writer.Millis() && t.Writer.Millis() <= o.folded.lastMillis
		return !isFolded && o.sequenceOf(t.Writer) < t.Sequence
	})
	return s
}

// sum returns the total of all increments in s, including those of expired writers.
func (s tallySet) sum() *big.Int {
	var sum, total big.Int
	if s.folded.sum != nil {
		sum.Set(s.folded.sum)
	}
	for _, t := range s.tallies {
		sum.Add(&sum, total.SetInt64(t.Total))
	}
	return &sum
}

// foldUpTo removes the tallies of the writers whose lifetimes ended by ms, and adds their totals to
// the sum in s.fold. s must have the final tally of each such writer, so that every replica
// computes the same sum.
func (s tallySet) foldUpTo(ms int64) tallySet {
	ended, active := splitTallies(s.tallies, ms)
	if len(ended) == 0 {
		return s
	}
	return tallySet{tallies: active, folded: foldedTallies{
		firstMillis: cmp.Or(s.folded.firstMillis, ended[0].Writer.Millis()),
		lastMillis:  ended[len(ended)-1].Writer.Millis(),
		sum:         tallySet{s.folded, ended}.sum(),
	}}
}

// counterState is the decoded state of a counter. The increments field holds all increments, and
// the canceledIncrements field holds those that a delete or put has undone. The counter's value is
// the difference of their sums. A delete or put cancels only the increments that it has seen, so a
// concurrent increment survives. Both sets also hold the counter's base (see baseWriter).
type counterState struct{ increments, canceledIncrements tallySet }

// join merges two states of the same counter.
func (c counterState) join(o counterState) counterState {
	c.increments, c.canceledIncrements =
		c.increments.join(o.increments), c.canceledIncrements.join(o.canceledIncrements)
	// Suppose that a counter is deleted, purged and then incremented again. Its new fold (the sum
	// of expired writers) excludes the writers from before the delete. The deleted state may later
	// return, for example from a backup. The old writers are then in c.canceledIncrements but not
	// in c.increments. Remove them from c.canceledIncrements too, or their increments would be
	// subtracted without having been added.
	first := c.increments.folded.firstMillis
	if c.canceledIncrements.folded.lastMillis < first {
		c.canceledIncrements.folded = foldedTallies{}
		_, c.canceledIncrements.tallies = splitTallies(c.canceledIncrements.tallies, first-1)
	}
	return c
}

// isDeleted reports whether every increment of the counter has been canceled.
func (c counterState) isDeleted() bool {
	return c.increments.folded.compare(c.canceledIncrements.folded) == 0 &&
		slices.Equal(c.increments.tallies, c.canceledIncrements.tallies)
}

// apply returns c with the write w applied. c must not include w's tally yet. apply also collapses
// the writers whose lifetimes ended by foldMillis into one sum (see foldedTallies).
func (c counterState) apply(w *CounterWrite, isDelete bool, foldMillis int64) (counterState, error) {
	if w.Writer.Millis() <= max(foldMillis, c.increments.folded.lastMillis) {
		return c, ErrWriterClosed
	}
	var read counterState
	if w.Reset {
		var err error
		if read, err = joinCounter(w.ReadState); err != nil {
			return c, err
		}
		// Only the read is known to precede the end of the reset's call. An increment that has reached this
		// replica since then may have begun after another attempt of the reset succeeded, and must count.
		//
		// The read can also hold a deleted counter that this replica has purged. Canceling those increments
		// would subtract them without their having been added.
		c.canceledIncrements = c.canceledIncrements.join(read.increments.within(c.increments))
	}
	// Canceled tallies need not be final, so they can be folded only if they equal the increments.
	cancelsAll := w.Reset && c.isDeleted()
	if c.increments = c.increments.foldUpTo(foldMillis); cancelsAll {
		c.canceledIncrements = c.increments
	}
	if len(c.increments.tallies) >= w.writerLimit() && c.increments.sequenceOf(w.Writer) == 0 {
		return c, &WriterLimitError{Writers: len(c.increments.tallies), Limit: w.writerLimit()}
	}
	c.increments = c.increments.with(w.Tally)
	if !w.Reset && !isDelete {
		return c, nil
	}
	// A reset's own tally is stored only to recognize retries. It keeps its total, because release 0.8 may
	// store the same tally uncanceled for another attempt.
	c.canceledIncrements = c.canceledIncrements.with(w.Tally)
	if replacesBase(isDelete, read) {
		c = c.withBase(w, isDelete, read)
	}
	return c, nil
}

// joinCounter decodes the counter stored in each version of s and merges them into one. It includes
// the versions that record a delete.
func joinCounter(s State) (joined counterState, err error) {
	for i := range s.Versions {
		c, err := decodeCounter(s.Versions[i].Value)
		if err != nil {
			return counterState{}, err
		}
		if i > 0 {
			c = joined.join(c)
		}
		joined = c
	}
	return joined, nil
}

// CounterValue returns the value of a counter. It fails with [ErrMalformed] if s is not a counter.
func CounterValue(s State) (*big.Int, error) {
	c, err := joinCounter(s)
	if err != nil {
		return nil, err
	}
	added := c.increments.sum()
	return added.Sub(added, c.canceledIncrements.sum()), nil
}

// HasTally reports whether s is a counter that includes t, or a later tally of the same writer. It does not find a
// tally that has been folded.
func (s State) HasTally(t Tally) bool {
	c, err := joinCounter(s)
	return err == nil && c.increments.sequenceOf(t.Writer) >= t.Sequence
}

// WriteCounter applies w.Counter to the counter s. It returns a version, with writer ID a and
// timestamp h, that replaces all versions of s. If s already includes the write, repeated is true
// and the value is unchanged. The new version is still needed, because the earlier attempt may not
// have reached a quorum.
//
// cutoff must come from [PurgeBefore]. WriteCounter collapses the tallies of writers whose
// lifetimes ended by cutoff into one sum. The parameters a and h must meet the requirements of
// [Mint]. In addition, h must be at most RetryWindow after the timestamp in the writer's ID.
func WriteCounter(s State, a Actor, h HLC, w Write, cutoff HLC) (v Version, repeated bool, err error) {
	v, all, err := WriteSharedCounter(s, a, h, w, cutoff)
	return v, all.Has(0), err
}

// WriteSharedCounter is like [WriteCounter], and also reports which of w.Counter.Others are repeated. The
// increments are applied in order, each under its own writer limit. If one is rejected, none is applied.
func WriteSharedCounter(s State, a Actor, h HLC, w Write, cutoff HLC) (v Version, repeated IncrementSet, err error) {
	c, err := joinCounter(s)
	if err != nil {
		return Version{}, 0, err
	}
	for position, next := range append([]Write{w}, w.Counter.Others...) {
		if c.increments.sequenceOf(next.Counter.Writer) >= next.Counter.Sequence {
			repeated |= 1 << position
		} else if c, err = c.apply(next.Counter, next.Tombstone, cutoff.Millis()); err != nil {
			return Version{}, 0, err
		}
	}
	v = Version{Dot: Dot{Actor: a, HLC: h}, Past: s.Context().compact(s, h), Value: encodeCounter(c)}
	if c.isDeleted() {
		v.ExpiresAt = deletedCounterExpiry
	}
	return v, repeated, nil
}

// isPurgeableCounter reports whether s is a deleted counter that can be removed. All its writes
// must precede cutoff, and all its writers' lifetimes must have ended by cutoff. A live writer
// could still send its running total, which would bring back increments that the delete canceled.
func isPurgeableCounter(s State, cutoff HLC) bool {
	hasDelete := slices.ContainsFunc(s.Versions, func(v Version) bool { return v.ExpiresAt == deletedCounterExpiry })
	if !hasDelete || s.Versions[len(s.Versions)-1].Dot.HLC > cutoff {
		return false
	}
	c, err := joinCounter(s)
	_, active := splitTallies(c.increments.writerTallies(), cutoff.Millis())
	return err == nil && c.isDeleted() && len(active) == 0
}
