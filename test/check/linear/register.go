package linear

import (
	"cmp"
	"fmt"
	"slices"
	"sort"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/item"
	"github.com/starling-db/starling/test/history"
)

// This file checks items of linearizable buckets. All writes, failed conditions and reads must fit
// one sequential order that respects real time. A failed condition observes the state as a read
// does. A write takes effect at most once, even if resent, and its dot exceeds all earlier dots.
//
// A write of unknown outcome is considered only if it was later observed. If it took effect without
// being observed, it was overwritten unconditionally and cannot explain any result. Deletes are
// always considered, because a read does not reveal which delete removed an item.
//
// The workload must increment a counter by distinct powers of two, so that the counter's value
// reveals which increments have taken effect.

const (
	// maxCheckedOps limits the check to the first operations of an item.
	maxCheckedOps = 2000
	// maxSearchSteps bounds the search. A timeout would not work in a testing/synctest bubble, where time
	// does not advance during computation.
	maxSearchSteps = 300_000
)

// register is the state of an item in the sequential model.
type register struct {
	lastWrite    int // index of the last write, or noVersion
	deleted      bool
	counterValue int64
	dot          causal.Dot // highest dot so far
}

// registerOp is one operation on the sequential model, with its observed result.
type registerOp struct {
	op *history.Op
	// writeIndex and dot identify a write that took effect. outcomeUnknown marks a delete of
	// unknown outcome, whose condition may have failed.
	writeIndex     int
	dot            causal.Dot
	outcomeUnknown bool
	// expectedWrite is the index of the write that the condition requires.
	expectedWrite int
	// observedWrite and value are the write index and the value of the version in the response.
	// They are valid if hasResult is set.
	hasResult     bool
	observedWrite int
	value         string
}

// checkLinearizable checks one item. decided is false if the search exceeded maxSearchSteps.
func checkLinearizable(it *item.Item, tally history.Tally) (out []history.Violation, decided bool) {
	violated := func(op *history.Op, format string, args ...any) {
		out = append(out, history.Violation{
			Checker: Name, Key: it.Key, Op: op.Index, Message: fmt.Sprintf(format, args...),
		})
	}
	for p := range it.Writes {
		w := &it.Writes[p]
		if len(w.Dots) > 1 {
			violated(w.Op, "%s %s took effect more than once, with dots %v", w.Op.Kind, w.Op.Write, w.Dots)
		}
		checkRetries(w.Op, violated)
	}
	for _, op := range it.Refused {
		checkRetries(op, violated)
	}
	l := newSearch(it)
	responses := l.responses()
	if it.Run.DisksLost > (it.Bucket.N-1)/2 {
		tally.Count(history.LostDisk, len(responses))
		return out, true // a majority may have lost data
	}
	if len(responses) == 0 {
		return out, true
	}
	var ends []time.Duration
	for _, op := range responses[:min(len(responses), maxCheckedOps)] {
		ends = append(ends, op.End)
	}
	ok := l.linearizable(ends[len(ends)-1])
	l.count(tally, responses, ends[len(ends)-1])
	if ok {
		return out, l.stepsLeft > 0
	}
	at := sort.Search(len(ends), func(i int) bool { l.stepsLeft = maxSearchSteps; return !l.linearizable(ends[i]) })
	for _, s := range l.modelOps(ends[min(at, len(ends)-1)]) {
		if s.op.End == ends[at] {
			violated(s.op, "not linearizable: no order is consistent with this and all earlier results: %s", s)
			break
		}
	}
	return out, true
}

// checkRetries checks that each resend of op had the same outcome as the first response.
func checkRetries(op *history.Op, violated func(*history.Op, string, ...any)) {
	for _, a := range op.Resends {
		if a.Refused != op.ConditionFailed {
			violated(op, "%s %s has conflicting results: first refused=%t, then on retry (operation %d) refused=%t",
				op.Kind, op.Write, op.ConditionFailed, a.Op, a.Refused)
		}
	}
}

// linearizationSearch is the search for a linearization of one item's operations.
type linearizationSearch struct {
	it        *item.Item
	reads     []*history.Op
	stepsLeft int // remaining budget of model steps
}

// newSearch returns a search that includes the final read as the last operation.
func newSearch(it *item.Item) *linearizationSearch {
	l := &linearizationSearch{it: it, reads: it.Reads, stepsLeft: maxSearchSteps}
	if it.Final == nil {
		return l
	}
	var lastEnd time.Duration
	for i := range it.Run.Ops {
		lastEnd = max(lastEnd, it.Run.Ops[i].End)
	}
	last := &history.Op{
		Index: -1, Kind: history.Read, Key: it.Key, Start: lastEnd + 1, End: lastEnd + 1,
		Outcome: history.Done, Versions: it.Final.Read,
	}
	l.reads = append(slices.Clone(it.Reads), last)
	return l
}

// responses returns the operations whose response constrains the order, sorted by end time.
func (l *linearizationSearch) responses() []*history.Op {
	out := slices.Clone(l.reads)
	for p := range l.it.Writes {
		if w := l.it.Writes[p].Op; w.Outcome == history.Done {
			out = append(out, w)
		}
	}
	for _, op := range l.it.Refused {
		if op.ConditionFailed {
			out = append(out, op)
		}
	}
	slices.SortStableFunc(out, func(a, b *history.Op) int { return cmp.Compare(a.End, b.End) })
	return out
}

// count counts the responses after a search of the operations that completed by until.
func (l *linearizationSearch) count(tally history.Tally, responses []*history.Op, until time.Duration) {
	modeled := map[*history.Op]bool{}
	for _, s := range l.modelOps(until) {
		modeled[s.op] = true
	}
	for _, op := range responses {
		switch {
		case op.End > until:
			tally.Count(operationLimit, 1)
		case !modeled[op]:
			tally.Count(unexplainedFailure, 1)
		case l.stepsLeft <= 0:
			tally.Count(history.SearchLimit, 1)
		default:
			tally.Judge(1)
		}
	}
}

// linearizable reports whether the operations completed by until have a linearization. It also
// returns true if the search runs out of steps.
func (l *linearizationSearch) linearizable(until time.Duration) bool {
	var ops []porcupine.Operation
	for i, s := range l.modelOps(until) {
		end := s.op.End
		if s.outcomeUnknown {
			end = never
		}
		ops = append(ops, porcupine.Operation{ClientId: i, Input: s, Call: int64(s.op.Start), Return: int64(end)})
	}
	ok := porcupine.CheckOperations(porcupine.Model{
		Init: func() any { return register{lastWrite: noVersion} },
		Step: func(state, input, _ any) (bool, any) {
			l.stepsLeft--
			next, fits := input.(*registerOp).apply(state.(register))
			return fits && l.stepsLeft > 0, next
		},
	}, ops)
	return ok || l.stepsLeft <= 0
}

// modelOps returns the model operations for the prefix of the history that ends at until.
func (l *linearizationSearch) modelOps(until time.Duration) (out []*registerOp) {
	answered := func(op *history.Op) bool { return op.End <= until }
	for _, r := range l.reads {
		if answered(r) {
			s := &registerOp{op: r, writeIndex: noVersion}
			s.setResult(l.it, r.Versions)
			out = append(out, s)
		}
	}
	for _, op := range l.it.Refused {
		if op.ConditionFailed && !op.Repeated && answered(op) {
			s := l.newWriteOp(op, noVersion)
			if !op.VersionsOmitted {
				s.setResult(l.it, op.Versions)
			}
			out = append(out, s)
		}
	}
	seen := l.firstObserved(out, until)
	firstUnobserved := never // earliest start of a write that may have taken effect unobserved
	for p := range l.it.Writes {
		w := &l.it.Writes[p]
		s := l.newWriteOp(w.Op, p)
		at, observed := seen[p]
		switch {
		case w.Op.Start > until:
			continue
		case w.Op.Outcome == history.Done && answered(w.Op):
		case observed:
			op := *w.Op
			op.End, op.Value = max(at, op.Start), "" // it took effect before it was observed
			s.op = &op
		case w.Op.Kind == history.Delete:
			s.outcomeUnknown, firstUnobserved = true, min(firstUnobserved, w.Op.Start)
		default:
			firstUnobserved = min(firstUnobserved, w.Op.Start)
			continue
		}
		if len(w.Dots) > 0 {
			s.dot = w.Dots[0]
		}
		out = append(out, s)
	}
	// Drop failed conditional writes whose response omitted the current version, if an unobserved
	// write may have caused the failure.
	return slices.DeleteFunc(out, func(s *registerOp) bool {
		return s.op.VersionsOmitted && s.op.End >= firstUnobserved
	})
}

func (l *linearizationSearch) newWriteOp(op *history.Op, writeIndex int) *registerOp {
	s := &registerOp{op: op, writeIndex: writeIndex, expectedWrite: noVersion}
	if p, ok := l.it.WriteIndex(op.If.LastWrite); ok {
		s.expectedWrite = p
	}
	return s
}

func (s *registerOp) setResult(it *item.Item, versions []history.Version) {
	s.hasResult, s.observedWrite = true, noVersion
	for _, v := range versions {
		if p, ok := it.WriteIndex(v.Write); ok { // package phantom reports unrecorded writes
			s.observedWrite, s.value = p, v.Value
		}
	}
}

// firstObserved maps each observed write's index to the time of its first observation.
func (l *linearizationSearch) firstObserved(ops []*registerOp, until time.Duration) map[int]time.Duration {
	out := map[int]time.Duration{}
	note := func(p int, at time.Duration) {
		if first, known := out[p]; !known || at < first {
			out[p] = at
		}
	}
	type sum struct {
		of int64
		at time.Duration
	}
	var sums []sum
	add := func(value string, at time.Duration) {
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			sums = append(sums, sum{n, at})
		}
	}
	for _, s := range ops {
		if s.observedWrite != noVersion && s.hasResult {
			note(s.observedWrite, s.op.End)
			add(s.value, s.op.End)
		}
	}
	for p := range l.it.Writes {
		op := l.it.Writes[p].Op
		if op.Outcome != history.Done || op.End > until {
			continue
		}
		if op.Kind == history.Add {
			add(op.Value, op.End)
		}
		if expected, ok := l.it.WriteIndex(op.If.LastWrite); ok { // a satisfied condition observes the write
			note(expected, op.End)
		}
	}
	for p := range l.it.Writes {
		for _, s := range sums {
			if s.of&l.it.Writes[p].Op.Amount != 0 {
				note(p, s.at)
			}
		}
	}
	return out
}

// apply returns the state after s, and whether s is legal in state r.
func (s *registerOp) apply(r register) (register, bool) {
	switch {
	case s.op.Kind == history.Read:
		return r, s.matchesResult(r)
	case s.writeIndex == noVersion:
		return r, !s.conditionHolds(r) && (!s.hasResult || s.matchesResult(r))
	case !s.conditionHolds(r):
		return r, s.outcomeUnknown
	case s.dot != (causal.Dot{}) && s.dot.Compare(r.dot) <= 0:
		return r, false
	}
	r.lastWrite, r.deleted, r.counterValue = s.writeIndex, s.op.Kind == history.Delete, r.counterValue+s.op.Amount
	if s.dot != (causal.Dot{}) {
		r.dot = s.dot
	}
	return r, s.op.Kind != history.Add || s.op.Value == "" || s.op.Value == strconv.FormatInt(r.counterValue, 10)
}

// matchesResult reports whether the observed result equals state r.
func (s *registerOp) matchesResult(r register) bool {
	if s.observedWrite == noVersion {
		return r.lastWrite == noVersion || r.deleted
	}
	return r.lastWrite == s.observedWrite && (r.counterValue == 0 || s.value == strconv.FormatInt(r.counterValue, 10))
}

func (s *registerOp) conditionHolds(r register) bool {
	switch cond := s.op.If; {
	case cond.Absent:
		return r.lastWrite == noVersion || r.deleted
	case cond.LastWrite != "":
		return r.lastWrite == s.expectedWrite
	default:
		return cond.AtLeast == 0 || r.counterValue >= cond.AtLeast
	}
}

func (s *registerOp) String() string {
	text := fmt.Sprintf("%s %s", s.op.Kind, s.op.Outcome)
	if s.op.If != (history.Condition{}) {
		text += fmt.Sprintf(" if %+v", s.op.If)
	}
	if s.dot != (causal.Dot{}) {
		text += fmt.Sprintf(", dot %v", s.dot)
	}
	if s.hasResult {
		text += fmt.Sprintf(", observed %q", cmp.Or(s.value, "nothing"))
	}
	return text
}
