package causal

import (
	"bytes"
	"slices"
	"testing"
)

func markID(n int) RequestID { return RequestID{6: 0x70, 8: 0x80}.WithMillis(int64(1e6 + n)) }

// attemptOf applies write n to s, at a time that also depends on the actor.
func attemptOf(n int, s State, a Actor, context Past) State {
	s, _ = Mint(Siblings, s, a, NewHLC(markID(n).Millis(), uint16(a)), Write{RequestID: markID(n), Context: context})
	return s
}

// overwriteOften applies the writes from 100 to 299, the first of them with the given context.
func overwriteOften(s State, context Past) State {
	for n := 100; n < 300; n++ {
		s = attemptOf(n, s, 9, context)
		context = s.BoundedContext()
	}
	return s
}

func wantWrites(t *testing.T, s State, want ...int) {
	t.Helper()
	var got []int
	for _, v := range s.Versions {
		got = append(got, int(v.RequestID.Millis()-1e6))
	}
	if !slices.Equal(got, want) {
		t.Errorf("the state has the writes %v, want %v", got, want)
	}
}

func TestMarkOutlivesEviction(t *testing.T) {
	stranded, retry := attemptOf(1, State{}, 1, Past{}), attemptOf(1, State{}, 2, Past{})
	unmarked := overwriteOften(retry, retry.Context())
	marked := overwriteOften(retry.WithMarks(markID(1)), retry.Context())
	wantWrites(t, Merge(Siblings, stranded, unmarked), 1, 299)
	wantWrites(t, Merge(Siblings, stranded, marked), 299)
	if extra := marked.Size() - unmarked.Size(); extra != 2+2*requestIDSize {
		t.Errorf("the mark takes %d bytes, want %d", extra, 2+2*requestIDSize)
	}
	if marked.Digest() == unmarked.WithMarks(markID(1)).Digest() {
		t.Error("the digest does not show that one replica has lost the marked ID")
	}
	archived, err := DecodeState(TrimMarks(AppendState(nil, marked)))
	if err != nil || archived.Marks != nil {
		t.Fatalf("without its marks, the state has %v: %v", archived.Marks, err)
	}
	wantWrites(t, Merge(Siblings, stranded, archived), 299)
}

// A client may hold the context of the losing attempt until the mark has been released.
func TestOldContextCoversWinningAttempt(t *testing.T) {
	loser, winner := attemptOf(1, State{}, 1, Past{}), attemptOf(1, State{}, 2, Past{})
	wantWrites(t, Merge(Siblings, winner, overwriteOften(winner, loser.Context())), 299)
}

func TestOldContextThatMissesSibling(t *testing.T) {
	loser, winner := attemptOf(2, State{}, 1, Past{}), attemptOf(2, attemptOf(1, State{}, 2, Past{}), 2, Past{})
	replaced := attemptOf(3, winner, 3, loser.Context())
	wantWrites(t, replaced, 1, 3)
	wantWrites(t, Merge(Siblings, winner, overwriteOften(replaced, replaced.BoundedContext())), 299)
}

func TestWinningAttemptAdmitsLostIDs(t *testing.T) {
	old := attemptOf(1, State{}, 1, Past{})
	retry, delayed := attemptOf(2, old.WithMarks(markID(2)), 2, old.Context()), attemptOf(2, State{}, 3, Past{})
	if got := Merge(Siblings, retry, delayed).EvictionHorizon(); got != markID(1).Millis() {
		t.Errorf("the eviction horizon is %d, want the time of the write that only the loser has replaced", got)
	}
}

func TestWinningAttemptKeepsWhatLoserReplaced(t *testing.T) {
	old := attemptOf(1, State{}, 1, Past{})
	retry, delayed := attemptOf(2, old.WithMarks(markID(2)), 2, old.Context()), attemptOf(2, State{}, 3, Past{})
	wantWrites(t, Merge(Siblings, Merge(Siblings, retry, delayed), old), 2)
}

func TestRetriesThatReadEachOtherLeaveOne(t *testing.T) {
	marks := State{}.WithMarks(markID(1), markID(2))
	a := attemptOf(1, marks, 1, NewPast(nil, []RequestID{markID(2)}))
	b := attemptOf(2, marks, 2, NewPast(nil, []RequestID{markID(1)}))
	wantWrites(t, Merge(Siblings, a, b), 2)
	wantWrites(t, Merge(Siblings, b, a), 2)
}

func TestOldSiblingReachesHistory(t *testing.T) {
	s := Merge(Siblings, attemptOf(1, State{}, 1, Past{}), overwriteOften(State{}, Past{}))
	for _, context := range []Past{s.BoundedContext(), s.BoundedContext().ShortenedKeeping([]RequestID{markID(1)})} {
		written := attemptOf(300, s, 2, context)
		replica := State{}.WithMarks(markID(1), markID(2))
		if got := replica.MarksMissingFrom(written); !slices.Equal(got, replica.Marks[:1]) {
			t.Errorf("the write lacks the marks %v, want that of the sibling", got)
		}
	}
}

func TestStateWithOnlyMarks(t *testing.T) {
	s := State{}.WithMarks(markID(2), markID(1))
	encoded := AppendState(nil, s)
	if got, err := DecodeState(encoded); err != nil || !bytes.Equal(AppendState(nil, got), encoded) || len(encoded) != s.Size() {
		t.Errorf("%x decodes to %v, %v", encoded, got, err)
	}
	for _, bad := range [][]byte{{marksFormat, 0, stateFormat, 0, 0}, encoded[:20], slices.Concat(encoded[:34], encoded)} {
		if _, err := DecodeState(bad); err == nil {
			t.Errorf("%x was decoded", bad)
		}
	}
	if d := s.Digest(); d.HasVersions() || d == (Digest{}) {
		t.Errorf("the digest %v must show marks and no versions", d)
	}
	if _, changed := Purge(s, MaxHLC, s.PurgeableAt()-1); changed {
		t.Error("a mark was released early")
	}
	if got, changed := Purge(s, MaxHLC, s.PurgeableAt()); !changed || !slices.Equal(got.Marks, s.Marks[1:]) {
		t.Errorf("the purge has left the marks %v, want the newer one", got.Marks)
	}
}
