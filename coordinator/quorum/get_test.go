package quorum

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
)

var old, newer, join = digest(0), digest(1), digest(2)

func wantActions(t *testing.T, what string, got []Action, want ...Action) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s triggers %v, want %v", what, got, want)
	}
}

func wantGet(t *testing.T, g *Get, verdict GetVerdict, count Count, behind ...int) {
	t.Helper()
	if g.Verdict() != verdict || g.WorstSetProgress() != count || !slices.Equal(g.StaleReplicas(), behind) {
		t.Fatalf("%v %+v, stale %v; want %v %+v, stale %v", g.Verdict(), g.WorstSetProgress(),
			g.StaleReplicas(), verdict, count, behind)
	}
}

func startGet(t *testing.T, n, r, candidates int) *Get {
	t.Helper()
	g := NewGet(GetPlan{N: n, R: r, NumCandidates: candidates, NumOwners: candidates})
	want := []Action{{ReadFull, 0}}
	for place := 1; place < r; place++ {
		want = append(want, Action{ReadDigest, place})
	}
	wantActions(t, "start", g.Start(), want...)
	return g
}

func TestGetStopsWhenQuorumAgrees(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	wantActions(t, "an answer", g.RecordReply(1, false, newer))
	wantActions(t, "an answer", g.RecordReply(0, true, newer))
	wantGet(t, g, Agreed, Count{Required: 2, Received: 2, Live: 3})
}

func TestGetRepairsLateAnswersAfterTheReply(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	wantActions(t, "a slow replica", g.MarkSlow(1), Action{ReadFull, 2})
	g.RecordReply(0, true, newer)
	wantActions(t, "an answer", g.RecordReply(2, true, newer))
	wantGet(t, g, Agreed, Count{Required: 2, Received: 2, Live: 3})
	wantActions(t, "a late answer", g.RecordReply(1, false, old))
	wantGet(t, g, Agreed, Count{Required: 2, Received: 3, Live: 3}, 1)
}

func TestGetAgreesDespiteDivergentReplica(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	g.RecordReply(0, true, newer)
	wantActions(t, "another digest", g.RecordReply(1, false, old), Action{ReadFull, 1})
	wantActions(t, "a late state", g.MarkSlow(1), Action{ReadFull, 2})
	g.RecordReply(2, true, newer)
	wantGet(t, g, Agreed, Count{Required: 2, Received: 3, Live: 3}, 1)
	if g.IsPartOfResult(1) || !g.IsPartOfResult(2) || g.IsPartOfResult(3) {
		t.Fatal("IsPartOfResult must hold only for replicas with the agreed digest")
	}
}

func TestGetWritesBackBeforeReplying(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	g.RecordReply(0, true, old)
	wantActions(t, "another digest", g.RecordReply(1, false, newer), Action{ReadFull, 1})
	wantActions(t, "a state, newer again", g.RecordReply(1, true, join))
	wantGet(t, g, Conflict, Count{Required: 2, Received: 2, Live: 3})
	wantActions(t, "write-back", g.StartWriteBack(join), Action{WriteBack, 0})
	wantGet(t, g, Conflict, Count{Required: 2, Received: 1, Live: 3})
	wantActions(t, "a write-back that failed", g.MarkWriteBackFailed(0), Action{WriteBack, 2})
	g.MarkWriteBackAcked(2)
	wantGet(t, g, WrittenBack, Count{Required: 2, Received: 2, Live: 2})
}

func TestGetFailsWithoutWriteBackQuorum(t *testing.T) {
	g := startGet(t, 3, 2, 2)
	g.RecordReply(0, true, old)
	g.RecordReply(1, false, newer)
	g.RecordReply(1, true, newer)
	wantActions(t, "write-back", g.StartWriteBack(newer), Action{WriteBack, 0})
	wantActions(t, "a write-back that failed", g.MarkWriteBackFailed(0))
	wantGet(t, g, ReadFailed, Count{Required: 2, Received: 1, Live: 1})
}

// A small read quorum requires a large write-back quorum: N=5, R=2, W=4.
func TestGetWritesBackToUnreadReplicas(t *testing.T) {
	g := startGet(t, 5, 2, 5)
	g.RecordReply(0, true, old)
	g.RecordReply(1, false, newer)
	g.RecordReply(1, true, newer)
	wantActions(t, "write-back", g.StartWriteBack(join),
		Action{WriteBack, 0}, Action{WriteBack, 1}, Action{WriteBack, 2}, Action{WriteBack, 3})
}

func TestGetFetchesOneStateForEachDigest(t *testing.T) {
	g := startGet(t, 5, 3, 5)
	g.RecordReply(1, false, newer)
	g.RecordReply(2, false, newer)
	wantActions(t, "the third answer", g.RecordReply(0, true, old), Action{ReadFull, 1})
	wantActions(t, "a state that is late", g.MarkSlow(1), Action{ReadFull, 2})
	wantActions(t, "a state that failed", g.MarkReadFailed(1), Action{ReadFull, 3})
	g.RecordReply(2, true, newer)
	wantGet(t, g, ReadPending, Count{Required: 3, Received: 2, Live: 4})
	g.RecordReply(3, true, newer)
	wantGet(t, g, Conflict, Count{Required: 3, Received: 3, Live: 4})
}

func TestGetReplacesFailedRead(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	wantActions(t, "a failed full read", g.MarkReadFailed(0), Action{ReadFull, 2})
	wantActions(t, "a full read without the state", g.RecordReply(2, false, newer))
	wantGet(t, g, ReadFailed, Count{Required: 2, Live: 1})
}

func TestGetReplacesReplicaOnce(t *testing.T) {
	g := startGet(t, 5, 2, 5)
	wantActions(t, "a slow replica", g.MarkSlow(1), Action{ReadFull, 2})
	wantActions(t, "its failure, replaced already", g.MarkReadFailed(1))
}

func TestGetOfOneNeverWaits(t *testing.T) {
	g := startGet(t, 3, 1, 3)
	g.RecordReply(0, true, old)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 1, Live: 3})
	wantActions(t, "a write-back without a conflict", g.StartWriteBack(join))
}

func TestGetCountsFallbacks(t *testing.T) {
	g := NewGet(GetPlan{N: 3, R: 2, NumCandidates: 3, NumOwners: 1})
	g.Start()
	g.RecordReply(0, true, old)
	g.RecordReply(1, false, old)
	wantGet(t, g, Agreed, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 1})
}

// A fallback holds only the writes that it accepted for an owner, not the item's earlier state, so
// it cannot confirm absence.
func TestFallbacksCannotConfirmAbsence(t *testing.T) {
	var absent causal.Digest
	two := func() *Get {
		g := NewGet(GetPlan{N: 3, R: 2, NumCandidates: 3, NumOwners: 1})
		g.Start()
		wantActions(t, "a late owner", g.MarkSlow(0), Action{ReadFull, 2})
		g.RecordReply(1, false, absent)
		wantActions(t, "a second fallback", g.RecordReply(2, true, absent))
		wantGet(t, g, ReadPending, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 2})
		return g
	}
	g := two()
	g.RecordReply(0, true, old)
	wantGet(t, g, Conflict, Count{Required: 2, Received: 3, Live: 3, Fallbacks: 2})
	g = two()
	g.RecordReply(0, true, absent)
	wantGet(t, g, Agreed, Count{Required: 2, Received: 3, Live: 3, Fallbacks: 2})
	g = two()
	g.MarkReadFailed(0)
	wantGet(t, g, ReadFailed, Count{Required: 2, Received: 2, Live: 2, Fallbacks: 2})

	g = NewGet(GetPlan{N: 3, R: 1, NumCandidates: 3})
	g.Start()
	wantActions(t, "nothing", g.RecordReply(0, true, absent), Action{ReadFull, 1})
	wantActions(t, "nothing again", g.RecordReply(1, true, absent), Action{ReadFull, 2})
	g.RecordReply(2, true, newer)
	wantGet(t, g, Agreed, Count{Required: 1, Received: 3, Live: 3, Fallbacks: 3}, 0, 1)
}

func TestGetRefusal(t *testing.T) {
	if count, refused := (GetPlan{N: 3, R: 2, NumCandidates: 1}).ShouldReject(); !refused ||
		count != (Count{Required: 2, Live: 1}) {
		t.Fatalf("%+v, refused %v", count, refused)
	}
	if _, refused := (GetPlan{N: 3, R: 2, NumCandidates: 2}).ShouldReject(); refused {
		t.Fatal("refused with R candidates")
	}
}
