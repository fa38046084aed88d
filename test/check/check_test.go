package check_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// TestAcceptsValidHistories checks that histories of a correct store produce no violations.
func TestAcceptsValidHistories(t *testing.T) {
	var total [3]int
	for seed := range uint64(60) {
		for _, policy := range []history.Policy{history.Siblings, history.LWW} {
			run := historytest.Random(seed, policy, 400)
			s := history.Summarize(run)
			for i, o := range []history.Outcome{history.Done, history.Refused, history.Unknown} {
				total[i] += s.CountByOutcome(o)
			}
			for i, v := range check.All(run) {
				if i < 3 {
					t.Errorf("seed %d, %s: unexpected violation: %v", seed, policy, v)
				}
			}
		}
	}
	t.Logf("operations done, refused, unknown: %v", total)
	if slices.Min(total[:]) < 100 {
		t.Errorf("too few operations with one of the outcomes: %v", total)
	}
}

// violationCases lists ways to modify a valid history so that it violates one guarantee. An edit function
// returns false if the history has no suitable operation.
var violationCases = []struct {
	name    string
	policy  history.Policy
	checker string
	// minPercent is the share of edited histories that the checker must reject. It is below 100 if a
	// delete without a context can explain a missing version.
	minPercent int
	edit       func(e *historyEditor) bool
}{
	{"read returns an unwritten value", history.Siblings, "phantom", 100, func(e *historyEditor) bool {
		r := e.pickRead(func(r *history.Op) bool { return len(r.Versions) > 0 })
		r.Versions[0].Value += "?"
		return true
	}},
	{"read returns a refused write", history.Siblings, "phantom", 100, func(e *historyEditor) bool {
		w := e.pickOp(func(op *history.Op) bool { return op.Outcome == history.Refused && op.Kind == history.Put })
		if w == nil {
			return false
		}
		r := e.pickRead(func(r *history.Op) bool { return r.Key == w.Key && r.Start > w.End })
		if r == nil {
			return false
		}
		r.Versions = append(r.Versions, history.Version{Write: w.Write, Value: w.Value})
		return true
	}},
	{"covered version in the final state", history.Siblings, "siblings", 100, func(e *historyEditor) bool {
		w := e.pickOp(func(op *history.Op) bool { return len(op.ContextWrites) > 0 && op.Outcome == history.Done })
		e.editFinalState(w.Key, func(vs []history.Version) []history.Version {
			return append(vs, e.version(w.ContextWrites[0]))
		})
		return true
	}},
	{"deleted version is resurrected", history.Siblings, "deleted", 100, func(e *historyEditor) bool {
		d := e.pickOp(func(op *history.Op) bool {
			return op.Kind == history.Delete && len(op.ContextWrites) > 0 && op.Outcome == history.Done
		})
		if d == nil || e.version(d.ContextWrites[0]).Tombstone {
			return false
		}
		e.editFinalState(d.Key, func([]history.Version) []history.Version {
			return []history.Version{e.version(d.ContextWrites[0])}
		})
		return true
	}},
	{"deleted version is resurrected", history.LWW, "deleted", 100, func(e *historyEditor) bool {
		d := e.pickOp(func(op *history.Op) bool {
			return op.Kind == history.Delete && len(op.ContextWrites) > 0 && op.Outcome == history.Done
		})
		if d == nil || e.version(d.ContextWrites[0]).Tombstone {
			return false
		}
		e.editFinalState(d.Key, func([]history.Version) []history.Version {
			return []history.Version{e.version(d.ContextWrites[0])}
		})
		return true
	}},
	{"an acknowledged write is lost", history.Siblings, "durable", 60, func(e *historyEditor) bool {
		lost := false
		e.editFinalState(e.pickKey(), func(vs []history.Version) []history.Version {
			return slices.DeleteFunc(slices.Clone(vs), func(v history.Version) bool {
				w := e.pickOp(func(op *history.Op) bool { return op.Write == v.Write })
				gone := w != nil && w.Outcome == history.Done && !v.Tombstone
				lost = lost || gone
				return gone
			})
		})
		return lost
	}},
	{"a strict read is stale", history.Siblings, "session", 90, makeReadStale(false)},
	{"a strict read is stale", history.Siblings, "siblings", 100, makeReadStale(false)},
	{"a strict read is stale", history.LWW, "session", 100, makeReadStale(false)},
	{"a read of a register is stale", history.Siblings, "linear", 60, makeReadStale(true)},
	{"a read of a register is stale", history.LWW, "linear", 100, makeReadStale(true)},
	{"a read of a register finds nothing", history.Siblings, "session", 100, func(e *historyEditor) bool {
		w := e.pickOp(func(op *history.Op) bool {
			return isRegisterOp(op) && op.Kind == history.Put && op.Outcome == history.Done
		})
		r := e.pickRead(func(r *history.Op) bool { return isRegisterOp(r) && r.Start > w.End })
		if r == nil {
			return false
		}
		r.Versions = nil
		return true
	}},
	{"older version wins", history.LWW, "lww", 100, func(e *historyEditor) bool {
		k, older := e.pickKey(), false
		e.editFinalState(k, func(vs []history.Version) []history.Version {
			if len(vs) != 1 || !e.acknowledged(vs[0].Write) {
				return vs
			}
			w := e.pickOp(func(op *history.Op) bool {
				v, known := e.versions[op.Write]
				return known && op.Key == k && v.Dot.Compare(vs[0].Dot) < 0
			})
			if w == nil {
				return vs
			}
			older = true
			return []history.Version{e.version(w.Write)}
		})
		return older
	}},
	{"write has a lower dot than its context", history.LWW, "lww", 100, func(e *historyEditor) bool {
		w := e.pickOp(func(op *history.Op) bool {
			return len(op.ContextWrites) > 1 && op.Outcome == history.Done ||
				len(op.ContextWrites) == 1 && op.Attempts == 1 && op.Outcome == history.Done
		})
		if x := e.pickOp(func(op *history.Op) bool { return op.Write == w.ContextWrites[0] }); x.Attempts > 1 {
			return false
		}
		w.Dot = causal.Dot{Actor: 1, HLC: 1}
		return true
	}},
	{"an owner differs", history.Siblings, "converged", 100, func(e *historyEditor) bool {
		c := &e.run.Finals[e.rng.IntN(len(e.run.Finals))].Copies[e.rng.IntN(3)]
		c.State = append(slices.Clone(c.State), 0)
		return true
	}},
}

// makeReadStale makes a strict read return the predecessor of a write that was already acknowledged.
func makeReadStale(register bool) func(e *historyEditor) bool {
	return func(e *historyEditor) bool {
		r := e.pickRead(func(r *history.Op) bool {
			if len(r.Versions) != 1 || register != isRegisterOp(r) {
				return false
			}
			w := e.pickOp(func(op *history.Op) bool { return op.Write == r.Versions[0].Write })
			return w.Outcome == history.Done && w.End < r.Start && len(w.ContextWrites) > 0
		})
		if r == nil {
			return false
		}
		w := e.pickOp(func(op *history.Op) bool { return op.Write == r.Versions[0].Write })
		r.Versions = []history.Version{e.version(w.ContextWrites[0])}
		return true
	}
}

func isRegisterOp(op *history.Op) bool { return op.Key.Partition == "register" }

// historyEditor picks random operations and items of a history to modify.
type historyEditor struct {
	run      *history.Run
	rng      *rand.Rand
	versions map[history.WriteID]history.Version
}

func newHistoryEditor(seed uint64, policy history.Policy) *historyEditor {
	e := &historyEditor{
		run: historytest.Random(seed, policy, 400), rng: rand.New(rand.NewPCG(seed, 1)),
		versions: map[history.WriteID]history.Version{},
	}
	for _, op := range e.run.Ops {
		if op.Kind != history.Read && op.Outcome == history.Done {
			e.versions[op.Write] = history.Version{Write: op.Write, Dot: op.Dot, Value: op.Value, Tombstone: op.Kind == history.Delete}
		}
		for _, v := range op.Versions {
			e.versions[v.Write] = v
		}
	}
	return e
}

func (e *historyEditor) version(id history.WriteID) history.Version { return e.versions[id] }

func (e *historyEditor) acknowledged(id history.WriteID) bool {
	return slices.ContainsFunc(e.run.Ops, func(op history.Op) bool { return op.Write == id && op.Outcome == history.Done })
}

func (e *historyEditor) pickOp(match func(pickOp *history.Op) bool) *history.Op {
	from := e.rng.IntN(len(e.run.Ops))
	for i := range e.run.Ops {
		if op := &e.run.Ops[(from+i)%len(e.run.Ops)]; match(op) {
			return op
		}
	}
	return nil
}

func (e *historyEditor) pickRead(match func(op *history.Op) bool) *history.Op {
	return e.pickOp(func(op *history.Op) bool { return op.Kind == history.Read && match(op) })
}

func (e *historyEditor) pickKey() history.Key { return e.run.Finals[e.rng.IntN(len(e.run.Finals))].Key }

// editFinalState changes an item's versions in the final read and in all copies.
func (e *historyEditor) editFinalState(k history.Key, change func([]history.Version) []history.Version) {
	i := slices.IndexFunc(e.run.Finals, func(f history.FinalState) bool { return f.Key == k })
	f := &e.run.Finals[i]
	all := change(slices.Clone(f.Copies[0].Versions))
	f.Read = all
	if !slices.ContainsFunc(all, func(v history.Version) bool { return !v.Tombstone }) {
		f.Read = nil
	}
	for c := range f.Copies {
		f.Copies[c].Versions = all
	}
}

// TestDetectsInjectedViolations checks that each injected violation is reported by the checker of that guarantee.
func TestDetectsInjectedViolations(t *testing.T) {
	for _, edit := range violationCases {
		t.Run(fmt.Sprintf("%s/%s/%s", edit.checker, edit.name, edit.policy), func(t *testing.T) {
			broken, caught := 0, 0
			for seed := range uint64(25) {
				e := newHistoryEditor(seed, edit.policy)
				if !edit.edit(e) {
					continue
				}
				broken++
				if slices.ContainsFunc(check.All(e.run), func(v history.Violation) bool { return v.Checker == edit.checker }) {
					caught++
				}
			}
			if broken < 5 || 100*caught < edit.minPercent*broken {
				t.Errorf("caught %d of %d, want %d %%", caught, broken, edit.minPercent)
			}
			t.Logf("caught %d of %d", caught, broken)
		})
	}
}

// TestLongHistory checks a long history of one item, which is feasible only if the checkers scale well.
func TestLongHistory(t *testing.T) {
	long.Test(t)
	for _, policy := range []history.Policy{history.Siblings, history.LWW} {
		s := historytest.New(policy)
		s.Put("side")
		last := "side2"
		s.Put(last)
		for i := range 25_000 {
			id := fmt.Sprint(i)
			w := s.Put(id, last)
			if i%7 == 0 {
				w.Outcome = history.Unknown
			}
			if last = id; policy == history.Siblings {
				s.Read("side", last)
			} else {
				s.Read(last)
			}
		}
		if policy == history.Siblings {
			s.SetFinalState("side", last).Copies = nil
		} else {
			s.SetFinalState(last)
		}
		start := time.Now()
		if got := check.All(s.History()); len(got) > 0 {
			t.Errorf("%s: %d violations, the first: %v", policy, len(got), got[0])
		}
		t.Logf("%s: %v", policy, time.Since(start))
	}
}
