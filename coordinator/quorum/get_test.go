package quorum

import (
	"slices"
	"testing"
)

var oldDigest, newerDigest, mergedDigest = digest(0), digest(1), digest(2)

func requireActions(t *testing.T, what string, got []Action, want ...Action) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s triggers %v, want %v", what, got, want)
	}
}

func requireGetState(t *testing.T, g *Get, verdict GetVerdict, count Count, stale ...int) {
	t.Helper()
	if g.Verdict() != verdict || g.WorstSetProgress() != count || !slices.Equal(g.StaleReplicas(), stale) {
		t.Fatalf("%v %+v, stale %v; want %v %+v, stale %v", g.Verdict(), g.WorstSetProgress(),
			g.StaleReplicas(), verdict, count, stale)
	}
}

func startGet(t *testing.T, n, r, candidates int) *Get {
	t.Helper()
	g := NewGet(GetPlan{N: n, R: r, NumCandidates: candidates, NumOwners: candidates})
	want := []Action{{ReadFull, 0}}
	for replica := 1; replica < r; replica++ {
		want = append(want, Action{ReadDigest, replica})
	}
	requireActions(t, "start", g.Start(), want...)
	return g
}

func TestGetStopsWhenQuorumAgrees(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	requireActions(t, "an answer", g.RecordReply(1, false, newerDigest))
	requireActions(t, "an answer", g.RecordReply(0, true, newerDigest))
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 2, Live: 3})
}

func TestGetRepairsLateAnswersAfterTheReply(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	requireActions(t, "a slow replica", g.MarkSlow(1), Action{ReadFull, 2})
	g.RecordReply(0, true, newerDigest)
	requireActions(t, "an answer", g.RecordReply(2, true, newerDigest))
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 2, Live: 3})
	requireActions(t, "a late answer", g.RecordReply(1, false, oldDigest))
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 3, Live: 3}, 1)
}

func TestGetAgreesDespiteDivergentReplica(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	g.RecordReply(0, true, newerDigest)
	requireActions(t, "another digest", g.RecordReply(1, false, oldDigest), Action{ReadFull, 1})
	requireActions(t, "a late state", g.MarkSlow(1), Action{ReadFull, 2})
	g.RecordReply(2, true, newerDigest)
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 3, Live: 3}, 1)
	if g.IsPartOfResult(1) || !g.IsPartOfResult(2) || g.IsPartOfResult(3) {
		t.Fatal("IsPartOfResult must hold only for replicas with the agreed digest")
	}
}

func TestGetWritesBackBeforeReplying(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	g.RecordReply(0, true, oldDigest)
	requireActions(t, "another digest", g.RecordReply(1, false, newerDigest), Action{ReadFull, 1})
	requireActions(t, "a state, newer again", g.RecordReply(1, true, mergedDigest))
	requireGetState(t, g, ReadDigestMismatch, Count{Required: 2, Received: 2, Live: 3})
	requireActions(t, "write-back", g.StartWriteBack(mergedDigest), Action{WriteBack, 0})
	requireGetState(t, g, ReadDigestMismatch, Count{Required: 2, Received: 1, Live: 3})
	requireActions(t, "a write-back that failed", g.MarkWriteBackFailed(0), Action{WriteBack, 2})
	g.MarkWriteBackAcked(2)
	requireGetState(t, g, ReadWrittenBack, Count{Required: 2, Received: 2, Live: 2})
}

func TestGetFailsWithoutWriteBackQuorum(t *testing.T) {
	g := startGet(t, 3, 2, 2)
	g.RecordReply(0, true, oldDigest)
	g.RecordReply(1, false, newerDigest)
	g.RecordReply(1, true, newerDigest)
	requireActions(t, "write-back", g.StartWriteBack(newerDigest), Action{WriteBack, 0})
	requireActions(t, "a write-back that failed", g.MarkWriteBackFailed(0))
	requireGetState(t, g, ReadFailed, Count{Required: 2, Received: 1, Live: 1})
}

// A small read quorum requires a large write-back quorum: N=5, R=2, W=4.
func TestGetWritesBackToUnreadReplicas(t *testing.T) {
	g := startGet(t, 5, 2, 5)
	g.RecordReply(0, true, oldDigest)
	g.RecordReply(1, false, newerDigest)
	g.RecordReply(1, true, newerDigest)
	requireActions(t, "write-back", g.StartWriteBack(mergedDigest),
		Action{WriteBack, 0}, Action{WriteBack, 1}, Action{WriteBack, 2}, Action{WriteBack, 3})
}

func TestGetFetchesOneStateForEachDigest(t *testing.T) {
	g := startGet(t, 5, 3, 5)
	g.RecordReply(1, false, newerDigest)
	g.RecordReply(2, false, newerDigest)
	requireActions(t, "the third answer", g.RecordReply(0, true, oldDigest), Action{ReadFull, 1})
	requireActions(t, "a state that is late", g.MarkSlow(1), Action{ReadFull, 2})
	requireActions(t, "a state that failed", g.MarkReadFailed(1), Action{ReadFull, 3})
	g.RecordReply(2, true, newerDigest)
	requireGetState(t, g, ReadPending, Count{Required: 3, Received: 2, Live: 4})
	g.RecordReply(3, true, newerDigest)
	requireGetState(t, g, ReadDigestMismatch, Count{Required: 3, Received: 3, Live: 4})
}

func TestGetReplacesFailedRead(t *testing.T) {
	g := startGet(t, 3, 2, 3)
	requireActions(t, "a failed full read", g.MarkReadFailed(0), Action{ReadFull, 2})
	requireActions(t, "a full read without the state", g.RecordReply(2, false, newerDigest))
	requireGetState(t, g, ReadFailed, Count{Required: 2, Live: 1})
}

func TestGetReplacesReplicaOnce(t *testing.T) {
	g := startGet(t, 5, 2, 5)
	requireActions(t, "a slow replica", g.MarkSlow(1), Action{ReadFull, 2})
	requireActions(t, "its failure, replaced already", g.MarkReadFailed(1))
}

func TestGetWithROneNeedsNoWriteBack(t *testing.T) {
	g := startGet(t, 3, 1, 3)
	g.RecordReply(0, true, oldDigest)
	requireGetState(t, g, ReadAgreed, Count{Required: 1, Received: 1, Live: 3})
	requireActions(t, "a write-back without a conflict", g.StartWriteBack(mergedDigest))
}

func TestGetCountsFallbacks(t *testing.T) {
	g := NewGet(GetPlan{N: 3, R: 2, NumCandidates: 3, NumOwners: 1, Rule: OwnersPreferred})
	g.Start()
	g.RecordReply(0, true, oldDigest)
	g.RecordReply(1, false, oldDigest)
	requireGetState(t, g, ReadAgreed, Count{Required: 2, Received: 2, Live: 3, Fallbacks: 1})
}

func TestGetPlanShouldReject(t *testing.T) {
	if count, refused := (GetPlan{N: 3, R: 2, NumCandidates: 1}).ShouldReject(); !refused ||
		count != (Count{Required: 2, Live: 1}) {
		t.Fatalf("%+v, refused %v", count, refused)
	}
	if _, refused := (GetPlan{N: 3, R: 2, NumCandidates: 2}).ShouldReject(); refused {
		t.Fatal("refused with R candidates")
	}
}
