package check_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/check/session"
	"github.com/starling-db/starling/test/history"
)

// laterStart is when the later write of a lateHistory begins, unless a case moves it.
const laterStart = 2 * time.Second

// lateHistory builds a history in which an attempt of the sloppy write "old" has undone the put "new".
type lateHistory struct {
	policy history.Policy
	check  func(*history.Run) []history.Violation
	want   string
	old    func(s *historytest.Builder) *history.Op
	result func(s *historytest.Builder, later *history.Op)
}

func (h lateHistory) build(s *historytest.Builder) {
	old := h.old(s)
	historytest.UseFallback(old)
	old.Attempts, old.ResentUntil = 2, time.Minute
	later := s.Put("new")
	later.Start, later.End = laterStart, laterStart+historytest.OpDuration
	later.Dot.HLC = causal.NewHLC(laterStart.Milliseconds(), 0)
	h.result(s, later)
}

// TestLateAttempts lists what is outside the promise, each beside the nearest history that is not.
func TestLateAttempts(t *testing.T) {
	del := func(s *historytest.Builder) *history.Op { return s.Delete("old") }
	set := func(s *historytest.Builder) *history.Op { return s.Set("old") }
	remains := func(s *historytest.Builder, _ *history.Op) { s.SetFinalState("old") }
	readsEmpty := func(s *historytest.Builder, later *history.Op) {
		read := s.Read()
		read.Start, read.End = time.Minute, time.Minute
	}
	for name, h := range map[string]lateHistory{
		"delete":            {history.Siblings, durable.Check, "put new", del, remains},
		"set":               {history.Siblings, durable.Check, "put new", set, remains},
		"delete, in a read": {history.Siblings, session.Check, "new", del, readsEmpty},
		"lww delete": {history.LWW, lww.Check, "of put new", del, func(s *historytest.Builder, _ *history.Op) {
			s.SetFinalState("old").Copies = nil
		}},
		"lww delete, in a read": {history.LWW, session.Check, "new", del, readsEmpty},
		"lww put": {history.LWW, lww.Check, "wins with dot", set, func(s *historytest.Builder, later *history.Op) {
			read := s.Read("old")
			read.Start, read.End, read.Versions[0].Dot.HLC = time.Minute, time.Minute, later.Dot.HLC+1
		}},
	} {
		t.Run(name, func(t *testing.T) { historytest.RunCases(t, h.check, h.cases()) })
	}
}

func (h lateHistory) cases() []historytest.Case {
	old := func(edit func(*history.Op)) func(*history.Run) { return editOp("old", edit) }
	undeclared, weak := old(makeUndeclared), old(makeWeak)
	local := old(func(op *history.Op) { op.Level = history.LocalQuorum })
	endsAt := func(end time.Duration) func(*history.Run) { return old(func(op *history.Op) { op.End = end }) }
	beganBefore := func(d time.Duration) func(*history.Run) {
		return old(func(op *history.Op) { op.Start, op.End = laterStart-d, laterStart-d+historytest.OpDuration })
	}
	step := func(from time.Duration, exceeds bool) func(*history.Run) {
		return func(run *history.Run) {
			run.ClockSteps = []history.ClockStep{{From: from, Until: time.Minute, Amount: time.Millisecond, ExceedsMaxOffset: exceeds}}
		}
	}
	cases := []historytest.Case{
		{Name: "declared", Edit: declared(), Want: h.want},
		{Name: "undeclared", Edit: declared(undeclared), Want: h.want},
		{Name: "weak", Edit: declared(weak, beganBefore(100*time.Millisecond)), Want: h.want},

		{Name: "no success", Edit: declared(old(func(op *history.Op) { op.Outcome = history.Unknown }))},
		{Name: "concurrent", Edit: declared(endsAt(laterStart))},
		{Name: "almost concurrent", Edit: declared(endsAt(laterStart - 2*time.Millisecond)), Want: h.want},

		{Name: "undeclared at W = 1", Edit: declared(undeclared, weak, beganBefore(500*time.Millisecond))},
		{Name: "undeclared at a local level", Edit: declared(undeclared, local, beganBefore(500*time.Millisecond))},
		{Name: "undeclared at W = 1, expired", Edit: declared(undeclared, weak, beganBefore(502*time.Millisecond)), Want: h.want},
		{Name: "undeclared at quorum", Edit: declared(undeclared, beganBefore(100*time.Millisecond)), Want: h.want},

		{Name: "lost disk", Edit: declared(loseOneDisk)},
		{Name: "wrong clocks", Edit: declared(step(0, true))},
		{Name: "wrong clocks afterward", Edit: declared(step(time.Second, true)), Want: h.want},
		{Name: "small clock step", Edit: declared(step(0, false)), Want: h.want},
	}
	skewed := historytest.Case{Name: "clock order", Edit: declared(func(run *history.Run) { run.MaxClockSkew = laterStart })}
	if h.policy != history.LWW {
		skewed.Want = h.want
	}
	cases = append(cases, skewed, historytest.Case{
		Name: "beyond the clock skew", Want: h.want,
		Edit: declared(func(run *history.Run) { run.MaxClockSkew = laterStart - 3*time.Millisecond }),
	})
	for i := range cases {
		cases[i].Policy, cases[i].Build = h.policy, h.build
	}
	return cases
}

// deleteAroundPut builds a history in which the first attempt of a sloppy delete is superseded, and its retry deletes a
// put that began before the call returned. No trace of the put or the retry remains.
func deleteAroundPut(s *historytest.Builder) {
	first := s.Delete("d")
	s.Delete("e")
	historytest.UseFallback(first)
	first.Attempts, first.End = 2, s.Put("a").End
	s.SetFinalState("e")
}

func TestDeleteAppliedTwice(t *testing.T) {
	del := func(edit func(*history.Op)) func(*history.Run) { return editOp("d", edit) }
	strict := del(makeStrict)
	resent := del(func(op *history.Op) {
		op.End, op.ResentUntil, op.Resends = historytest.OpDuration, op.End, []history.ResendResult{{Dot: causal.Dot{Actor: 2, HLC: 1}}}
	})
	recognized := del(func(op *history.Op) { op.Resends = []history.ResendResult{{}} })
	cases := []historytest.Case{
		{Name: "sloppy", Edit: declared()},
		{Name: "strict and undeclared", Edit: strict},
		{Name: "strict at W = 1", Edit: declared(strict, del(makeWeak))},
		{Name: "strict after a lost disk", Edit: declared(strict, loseOneDisk)},
		{Name: "strict, and superseded by a weak write", Edit: declared(strict, editOp("e", makeWeak))},
		{Name: "resent after a lost disk", Edit: declared(resent, loseOneDisk)},

		{Name: "strict", Edit: declared(strict), Want: "put a"},
		{Name: "strict during an owner change", Edit: declared(strict, rebalance), Want: "put a"},
		{Name: "one attempt", Edit: del(func(op *history.Op) { op.Attempts = 1 }), Want: "put a"},
		{Name: "resent", Edit: resent, Want: "put a"},
		{Name: "recognized after a lost disk", Edit: declared(resent, recognized, loseOneDisk), Want: "put a"},
		{Name: "put that knows the delete", Want: "put a", Edit: editOp("a", func(op *history.Op) {
			op.ContextWrites = []history.WriteID{"d"}
		})},
	}
	for i := range cases {
		cases[i].Build = deleteAroundPut
	}
	historytest.RunCases(t, durable.Check, cases)
}
