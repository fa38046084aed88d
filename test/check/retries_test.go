package check_test

import (
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/durable"
	"github.com/starling-db/starling/test/check/historytest"
	"github.com/starling-db/starling/test/check/lww"
	"github.com/starling-db/starling/test/check/siblings"
	"github.com/starling-db/starling/test/history"
)

// declared returns an edit that makes all writes declare their retries, and then applies the given ones.
func declared(more ...func(*history.Run)) func(*history.Run) {
	return func(run *history.Run) {
		for i := range run.Ops {
			run.Ops[i].DeclaresRetries = true
		}
		for _, edit := range more {
			edit(run)
		}
	}
}

// editOp returns an edit of the write with the given ID, or of all reads if that is empty.
func editOp(id history.WriteID, edit func(*history.Op)) func(*history.Run) {
	return func(run *history.Run) {
		for i := range run.Ops {
			if run.Ops[i].Write == id {
				edit(&run.Ops[i])
			}
		}
	}
}

func makeSloppy(op *history.Op)     { op.Strict = false }
func makeStrict(op *history.Op)     { op.Strict = true }
func makeWeak(op *history.Op)       { op.Quorum = 1 }
func makeUndeclared(op *history.Op) { op.DeclaresRetries = false }
func loseOneDisk(run *history.Run)  { run.DisksLost = 1 }

func TestDeclaredRetryStaysDeleted(t *testing.T) {
	const returned = "which was deleted"
	plain := strandedRetry{}.build
	withWeakRead := func(session int) func(*historytest.Builder) {
		return strandedRetry{beforeDelete: func(s *historytest.Builder, _ history.Version) {
			read := s.Read("63")
			read.Session, read.Quorum = session, 1
		}}.build
	}
	historytest.RunCases(t, deleted.Check, []historytest.Case{
		{Name: "undeclared", Build: plain, Edit: declared(setGCThreshold, editOp("a", makeUndeclared))},
		{Name: "sloppy retry", Build: plain, Edit: declared(setGCThreshold, editOp("a", makeSloppy))},
		{Name: "weak overwrite", Build: plain, Edit: declared(setGCThreshold, editOp("0", makeWeak))},
		{Name: "context from a weak read", Build: withWeakRead(0), Edit: declared(setGCThreshold)},
		{Name: "lost disk", Build: plain, Edit: declared(setGCThreshold, loseOneDisk)},

		{Name: "strict", Build: plain, Edit: declared(setGCThreshold), Want: returned},
		{Name: "owner change", Build: plain, Edit: declared(setGCThreshold, rebalance), Want: returned},
		{Name: "undeclared overwrite", Build: plain, Edit: declared(setGCThreshold, editOp("0", makeUndeclared)), Want: returned},
		{Name: "unrelated weak read", Build: withWeakRead(1), Edit: declared(setGCThreshold), Want: returned},
	})
}

func TestDeclaredRetryStaysReplaced(t *testing.T) {
	historytest.RunCases(t, siblings.Check, []historytest.Case{
		{Name: "sloppy read", Build: reappearingWrite(64, true), Edit: declared(editOp("", makeSloppy))},
		{Name: "strict read", Build: reappearingWrite(64, true), Edit: declared(), Want: "operation 65"},
	})
}

func TestDeclaredDeleteIsAppliedOnce(t *testing.T) {
	superseded := resentDelete(causal.Dot{Actor: 2, HLC: 1}, func(first, _ *history.Op) { first.Attempts++ })
	live := func(s *historytest.Builder) {
		del := s.Delete("d")
		del.FirstAckAt = del.End
		del.End = s.Put("a").End
		s.SetFinalState("d")
	}
	strict := editOp("d", makeStrict)
	historytest.RunCases(t, durable.Check, []historytest.Case{
		{Name: "lost disk", Build: superseded, Edit: declared(strict, loseOneDisk)},
		{Name: "superseded by a weak write", Build: superseded, Edit: declared(strict, editOp("e", makeWeak))},
		{Name: "undeclared and not superseded", Build: live},

		{Name: "sloppy", Build: superseded, Edit: declared(), Want: "put a"},
		{Name: "strict", Build: superseded, Edit: declared(strict), Want: "put a"},
		{Name: "owner change", Build: superseded, Edit: declared(strict, rebalance), Want: "put a"},
		{Name: "not superseded", Build: live, Edit: declared(), Want: "put a"},
	})
}

func TestOldAttemptNeverWins(t *testing.T) {
	const won = "won again"
	newDot := causal.Dot{Actor: 2, HLC: causal.NewHLC(100, 0)}
	read := func(s *historytest.Builder) { s.Put("a"); s.Put("b"); s.Read("a").Versions[0].Dot = newDot }
	resent := func(s *historytest.Builder) {
		s.Delete("a").Resends = []history.ResendResult{{Dot: newDot}}
		s.Put("b")
	}
	skew := func(d time.Duration) func(*history.Run) { return func(run *history.Run) { run.MaxClockSkew = d } }
	cases := []historytest.Case{
		{Name: "undeclared", Build: read},
		{Name: "sloppy", Build: read, Edit: declared(editOp("a", makeSloppy))},
		{Name: "weak later write", Build: read, Edit: declared(editOp("b", makeWeak))},
		{Name: "concurrent", Build: read, Edit: declared(editOp("b", func(op *history.Op) { op.Start = 1 }))},
		{Name: "never lost", Build: read, Edit: declared(editOp("b", func(op *history.Op) { op.Dot.HLC = 1 }))},
		{Name: "lost disk", Build: read, Edit: declared(loseOneDisk)},
		{Name: "within the clock skew", Build: read, Edit: declared(skew(100 * time.Millisecond))},

		{Name: "beyond the clock skew", Build: read, Edit: declared(skew(99 * time.Millisecond)), Want: won},
		{Name: "owner change", Build: read, Edit: declared(rebalance), Want: won},
		{Name: "resent delete", Build: resent, Edit: declared(), Want: won},
	}
	for i := range cases {
		cases[i].Policy = history.LWW
	}
	historytest.RunCases(t, lww.Check, cases)
}
