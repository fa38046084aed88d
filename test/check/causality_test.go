package check_test

import (
	"strings"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/check/causality"
	"github.com/starling-db/starling/test/history"
)

var key = history.Key{Bucket: "b", Partition: "p"}

// requestID returns the request ID of write n.
func requestID(n byte) causal.RequestID { return causal.RequestID{6: 0x70, 8: 0x80, 15: n} }

func dot(actor causal.Actor, ms int64) causal.Dot {
	return causal.Dot{Actor: actor, HLC: causal.NewHLC(ms, 0)}
}

// ackedPut returns an acknowledged put. saw lists the numbers of the writes in its causal context.
func ackedPut(n byte, d causal.Dot, saw ...byte) history.Op {
	op := history.Op{
		Index: int(n), Kind: history.Put, Key: key, Start: time.Duration(n) * time.Second, End: time.Duration(n)*time.Second + 1,
		Outcome: history.Done, Write: history.IDOf(requestID(n)),
		Value: string('a' + rune(n)), Dot: d, Acks: 3, Blind: len(saw) == 0,
	}
	for _, s := range saw {
		op.ContextWrites = append(op.ContextWrites, history.IDOf(requestID(s)))
	}
	return op
}

// TestCausalityCheck compares the causal history of a final version with the writes that its writer saw.
func TestCausalityCheck(t *testing.T) {
	first, second := ackedPut(1, dot(7, 10)), ackedPut(2, dot(8, 20))
	third := ackedPut(3, dot(7, 30), 1)
	deleteAll := ackedPut(3, dot(7, 30))
	deleteAll.Kind, deleteAll.ReplacesAll, deleteAll.Blind = history.Delete, true, false
	for _, c := range []struct {
		name string
		last history.Op
		past causal.Past
		want string // substring of the violation, or empty for none
	}{
		{
			"covers only observed writes", third,
			causal.NewPast([]causal.Dot{dot(7, 10)}, []causal.RequestID{requestID(1)}), "",
		},
		{"covers a sibling by dot", third, causal.NewPast([]causal.Dot{dot(7, 10), dot(8, 20)}, nil), "had not seen"},
		{"covers a sibling by a later dot of its actor", third, causal.NewPast([]causal.Dot{dot(8, 25)}, nil), "had not seen"},
		{
			"covers a sibling by request id", third,
			causal.NewPast(nil, []causal.RequestID{requestID(2)}), "had not seen",
		},
		{"earlier dot of a sibling's actor", third, causal.NewPast([]causal.Dot{dot(8, 19)}, nil), ""},
		{"delete without a context", deleteAll, causal.NewPast([]causal.Dot{dot(7, 10), dot(8, 20)}, nil), ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			state := causal.State{Versions: []causal.Version{{
				Dot: c.last.Dot, Past: c.past, RequestID: requestID(3),
				Value: []byte("d"), Tombstone: c.last.Kind == history.Delete,
			}}}
			run := &history.Run{
				Buckets: map[string]history.Bucket{"b": {Policy: history.Siblings, N: 3}},
				Ops:     []history.Op{first, second, c.last},
				Finals: []history.FinalState{{Key: key, Copies: []history.ReplicaState{
					{Node: "n1", Owner: true, State: causal.AppendState(nil, state)},
				}}},
			}
			wantViolation(t, causality.Check(run), c.want)
		})
	}
}

// A context that contains an actor's dot also covers that actor's earlier dots. The writer cannot have
// seen those that tombstone GC had removed, and covering them loses nothing.
func TestCoveringPurgedWrites(t *testing.T) {
	const afterPurge = 2 * causal.RetryWindow
	for _, c := range []struct {
		name         string
		first        history.Kind
		lastStart    time.Duration
		purgedBefore int64
		want         string // substring of the violation, or empty for none
	}{
		{"purged tombstone", history.Delete, afterPurge, 15, ""},
		{"tombstone above the cutoff", history.Delete, afterPurge, 5, "had not seen"},
		{"tombstone purged only after the write", history.Delete, 3 * time.Second, 15, "had not seen"},
		{"live value", history.Put, afterPurge, 15, "had not seen"},
	} {
		first, second, last := ackedPut(1, dot(7, 10)), ackedPut(2, dot(7, 20)), ackedPut(3, dot(8, 30), 2)
		first.Kind, last.Start, last.End = c.first, c.lastStart, c.lastStart+1
		state := causal.State{Versions: []causal.Version{{
			Dot: last.Dot, Past: causal.NewPast([]causal.Dot{second.Dot}, nil), RequestID: requestID(3), Value: []byte("d"),
		}}}
		run := &history.Run{
			Buckets: map[string]history.Bucket{"b": {Policy: history.Siblings, N: 3}},
			Ops:     []history.Op{first, second, last}, PurgedBefore: causal.NewHLC(c.purgedBefore, 0),
			Finals: []history.FinalState{{Key: key, Copies: []history.ReplicaState{
				{Node: "n1", Owner: true, State: causal.AppendState(nil, state)},
			}}},
		}
		t.Run(c.name, func(t *testing.T) { wantViolation(t, causality.Check(run), c.want) })
	}
}

// TestReadsAreCausallyClosed checks that the result of a read must be causally closed.
func TestReadsAreCausallyClosed(t *testing.T) {
	first, second := ackedPut(1, dot(7, 10)), ackedPut(2, dot(8, 20))
	third, fourth := ackedPut(3, dot(7, 30)), ackedPut(4, dot(9, 40), 1, 3)
	versionsOf := func(ops ...history.Op) (out []history.Version) {
		for _, op := range ops {
			out = append(out, history.Version{Write: op.Write, Dot: op.Dot, Value: op.Value})
		}
		return out
	}
	for _, c := range []struct {
		name     string
		versions []history.Version
		want     string // substring of the violation, or empty for none
	}{
		{"only the first write", versionsOf(first), ""},
		{"both writes of one actor", versionsOf(first, third), ""},
		{"only another actor's write", versionsOf(second), ""},
		{"actor's second write without its first", versionsOf(second, third), "not causally closed"},
		{"successor of both writes", versionsOf(fourth), ""},
		{"empty read", nil, ""},
	} {
		read := history.Op{Index: 9, Kind: history.Read, Key: key, Start: time.Minute, End: time.Minute + 1, Outcome: history.Done, Versions: c.versions}
		run := &history.Run{
			Buckets: map[string]history.Bucket{"b": {Policy: history.Siblings, N: 3}},
			Ops:     []history.Op{first, second, third, fourth, read},
		}
		t.Run(c.name, func(t *testing.T) { wantViolation(t, causality.Check(run), c.want) })
	}
}

func TestDamagedState(t *testing.T) {
	run := &history.Run{
		Buckets: map[string]history.Bucket{"b": {Policy: history.Siblings, N: 3}},
		Finals:  []history.FinalState{{Key: key, Copies: []history.ReplicaState{{Node: "n1", State: []byte{0xff}}}}},
	}
	wantViolation(t, causality.Check(run), "cannot be decoded")
}

func wantViolation(t *testing.T, got []history.Violation, want string) {
	t.Helper()
	switch {
	case want == "" && len(got) > 0:
		t.Errorf("unexpected violations: %v", got)
	case want != "" && (len(got) == 0 || !strings.Contains(got[0].Message, want)):
		t.Errorf("got %v, want %q", got, want)
	}
}
