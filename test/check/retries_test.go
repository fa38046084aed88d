package check_test

import (
	"testing"

	"github.com/starling-db/starling/test/check/deleted"
	"github.com/starling-db/starling/test/check/historytest"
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
