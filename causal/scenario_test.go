package causal

import (
	"slices"
	"testing"
)

// replica is one copy of an item. The scenarios supply its timestamps.
type replica struct {
	State
	actor Actor
}

var lastScenarioActor Actor

// newReplica models a newly created record, which always gets a new actor.
func newReplica() *replica {
	lastScenarioActor++
	return &replica{actor: lastScenarioActor}
}

func (r *replica) put(hlc HLC, n int, ctx Past) State {
	r.State, _ = Mint(Siblings, r.State, r.actor, hlc, Write{
		Context: ctx, RequestID: testRequestID(n), Value: []byte{byte(n)},
	})
	return r.State
}

func (r *replica) del(hlc HLC, n int, ctx Past) State {
	r.State, _ = Mint(Siblings, r.State, r.actor, hlc, Write{
		Context: ctx, RequestID: testRequestID(n), Tombstone: true,
	})
	return r.State
}

// checkAllMergeOrders merges the states in every order and checks which requests survive. It also checks
// that redelivering any state has no effect.
func checkAllMergeOrders(t *testing.T, states []State, want ...int) {
	t.Helper()
	permute(states, func(order []State) {
		s := mergeAll(Siblings, order...)
		requireVersions(t, s, want...)
		for _, again := range order {
			requireVersions(t, Merge(Siblings, again, s), want...)
		}
	})
}

func permute[T any](xs []T, visit func([]T)) {
	var rec func(int)
	xs = slices.Clone(xs)
	rec = func(k int) {
		if k == len(xs) {
			visit(xs)
			return
		}
		for i := k; i < len(xs); i++ {
			xs[k], xs[i] = xs[i], xs[k]
			rec(k + 1)
			xs[k], xs[i] = xs[i], xs[k]
		}
	}
	rec(0)
}

func TestBlindWritesCreateSiblingsUntilResolved(t *testing.T) {
	a, b, c := newReplica(), newReplica(), newReplica()
	sa, sb := a.put(10, 1, Past{}), b.put(11, 2, Past{})
	checkAllMergeOrders(t, []State{sa, sb}, 1, 2)

	ctx := Merge(Siblings, sa, sb).Context()
	checkAllMergeOrders(t, []State{sa, sb, c.put(20, 3, ctx)}, 3) // c has seen neither
	a.State = Merge(Siblings, sa, sb)
	checkAllMergeOrders(t, []State{sa, sb, a.put(21, 4, ctx)}, 4) // a has seen both

	// Both writers resolved the same siblings concurrently, so their writes conflict again.
	checkAllMergeOrders(t, []State{sa, sb, c.State, a.State}, 3, 4)
}

func TestRetryAtAnotherCoordinatorIsOneWrite(t *testing.T) {
	a, b := newReplica(), newReplica()
	first, second := a.put(10, 1, Past{}), b.put(20, 1, Past{})
	checkAllMergeOrders(t, []State{first, second}, 1)
	if s := Merge(Siblings, first, second); s.Versions[0].Dot.HLC != 20 {
		t.Fatalf("the higher dot should stay: %s", describeState(s))
	}
}

func TestRetryAfterOriginalWasReplaced(t *testing.T) {
	a, b, c := newReplica(), newReplica(), newReplica()
	twin := a.put(10, 1, Past{})
	successor := c.put(20, 2, twin.Context())
	late := b.put(30, 1, Past{}) // b has seen neither and creates a newer duplicate
	checkAllMergeOrders(t, []State{twin, successor, late}, 2)

	deleted := c.del(25, 3, successor.Context())
	s := mergeAll(Siblings, twin, late, deleted)
	requireVersions(t, s, 3)
	if s.Live() {
		t.Fatalf("the deleted value is back: %s", describeState(s))
	}
	if v, known := s.FindRequest(testRequestID(1)); v != nil || !known {
		t.Fatalf("a replaced request should be known: %v, %t", v, known)
	}
	if _, known := s.FindRequest(testRequestID(9)); known {
		t.Fatal("a foreign request should not be known")
	}
}

func TestContextOfRetryReplacesBothAttempts(t *testing.T) {
	a, b, c := newReplica(), newReplica(), newReplica()
	first, second := a.put(10, 1, Past{}), b.put(20, 1, Past{})
	successor := c.put(30, 2, second.Context())
	checkAllMergeOrders(t, []State{first, second, successor}, 2)
}

// The next four tests are riak_test's kv679 scenarios; see test/FAILURES.md.

func TestPutAfterPurgedTombstone(t *testing.T) { // kv679_tombstone
	a := newReplica()
	written := a.put(10, 1, Past{})
	tomb := a.del(20, 2, written.Context())
	a = newReplica() // the record was dropped, so the actor is a new one
	again := a.put(30, 3, Past{})
	checkAllMergeOrders(t, []State{again, written}, 1, 3) // no write covers the old copy, so it survives
	checkAllMergeOrders(t, []State{again, written, tomb}, 2, 3)
	if !mergeAll(Siblings, tomb, again).Live() {
		t.Fatal("the old tombstone replaced a new write")
	}
}

func TestNoDotReuseAfterStateLoss(t *testing.T) { // kv679_dataloss
	a, b := newReplica(), newReplica()
	sa := a.put(10, 1, Past{})
	b.State = Merge(Siblings, b.State, sa)
	sb := b.put(20, 2, sa.Context()) // covers a's first dot
	a = newReplica()
	// Worst case: the clock also went back, so the write reuses the first timestamp.
	lost := a.put(10, 3, Past{})
	checkAllMergeOrders(t, []State{sb, lost}, 2, 3)
	checkAllMergeOrders(t, []State{sa, sb, lost}, 2, 3)
}

func TestFallbackLosesStateTwice(t *testing.T) { // kv679_dataloss_fb, fb2
	owner, fallback := newReplica(), newReplica()
	first := fallback.put(10, 1, Past{})
	owner.State = Merge(Siblings, owner.State, first)
	fallback = newReplica() // handed off and dropped
	second := fallback.put(20, 2, Past{})
	owner.State = Merge(Siblings, owner.State, second)
	third := owner.put(30, 3, owner.Context())
	fallback = newReplica()
	fourth := fallback.put(40, 4, Past{})
	checkAllMergeOrders(t, []State{first, second, third, fourth}, 3, 4)
}

func TestActorReuseAfterStateLossLosesData(t *testing.T) {
	// This shows why a node needs a new actor after state loss: reusing the old one loses a write.
	a := newReplica()
	sa := a.put(20, 1, Past{})
	reader := newReplica()
	sb := reader.put(30, 2, sa.Context())
	a.State = State{}
	lost := a.put(15, 3, Past{}) // sb's vector wrongly covers this new write
	requireVersions(t, Merge(Siblings, sb, lost), 2)
}

func TestInterleavedWritersBoundSiblings(t *testing.T) {
	r := newReplica()
	var ctx [2]Past
	for n := 1; n <= 100; n++ {
		// Each writer's context covers only its own last write and that write's history.
		r.put(HLC(10*n), n, ctx[n%2])
		mine := indexOfDot(r.Versions, Dot{r.actor, HLC(10 * n)})
		ctx[n%2] = contextOf(r.Versions[mine])
		if len(r.Versions) > 2 {
			t.Fatalf("%d siblings after %d writes of two clients", len(r.Versions), n)
		}
	}
	requireVersions(t, r.State, 99, 100)
}

func TestStaleContextReplacesOnlySeenVersions(t *testing.T) {
	a := newReplica()
	old := a.put(10, 1, Past{}).Context()
	a.put(20, 2, old)
	a.put(30, 3, old) // a second writer with the same context
	requireVersions(t, a.State, 2, 3)
	a.del(40, 4, old)
	requireVersions(t, a.State, 2, 3, 4)
}

func TestLastWriteWinsKeepsTheHighestDot(t *testing.T) {
	low, high := makeVersion(9, 10, 1, Past{}), makeVersion(1, 11, 2, Past{})
	tie := makeVersion(2, 11, 3, Past{})
	permute([]State{stateOf(low), stateOf(high), stateOf(tie)}, func(order []State) {
		requireVersions(t, mergeAll(LastWriteWins, order...), 3)
	})
}

func TestMintExcludesVersionFromOwnHistory(t *testing.T) {
	r := newReplica()
	seen := r.put(10, 1, Past{}).Context()
	// The retry's context covers the first attempt, which this coordinator does not have.
	other := newReplica()
	again := other.put(20, 1, seen)
	checkCanonical(t, again)
	checkAllMergeOrders(t, []State{r.State, again}, 1)

	// A forged context covers future timestamps of this actor.
	forged := NewPast([]Dot{{other.actor, 1000}}, nil)
	s, v := Mint(Siblings, State{}, other.actor, 30, Write{Context: forged, RequestID: testRequestID(2)})
	checkCanonical(t, s)
	if len(s.Versions) != 1 || !v.Past.Covers(Dot{other.actor, 29}) || forged.MaxHLC() != 1000 {
		t.Fatalf("%s", describeState(s))
	}
	if _, v = Mint(Siblings, State{}, 7, 1, Write{Context: NewPast([]Dot{{7, 5}}, nil)}); !v.Past.IsZero() {
		t.Fatal("a version at the lowest timestamp must have an empty history")
	}
}

func TestMintKeepsWatermarks(t *testing.T) {
	s, v := Mint(Siblings, State{Floor: 50, PurgeLevel: 45}, 1, 40, Write{
		RequestID: testRequestID(1), Tombstone: true, Value: []byte("x"),
	})
	if s.Floor != 50 || s.PurgeLevel != 45 || len(s.Versions) != 1 || v.Value != nil {
		t.Fatalf("%s, %v", describeState(s), v)
	}
}

// Under last-write-wins, a retry is recognized even after a blind write has replaced the original,
// and the causal history stays bounded however often the item is overwritten.
func TestLastWriteWinsRemembersRecentRequests(t *testing.T) {
	var s State
	id := func(ms int64) RequestID {
		r, err := NewRequestID(ms, zeroReader{})
		if err != nil {
			t.Fatal(err)
		}
		return r
	}
	for ms := range int64(100_000) {
		s, _ = Mint(LastWriteWins, s, 1, NewHLC(ms+1, 0), Write{RequestID: id(ms + 1)})
		if n := len(s.Versions[0].Past.Replaced()); n > maxLWWRequestIDs {
			t.Fatalf("%d ids after %d writes", n, ms+1)
		}
	}
	if _, known := s.FindRequest(id(99_950)); !known {
		t.Error("a write that was replaced a moment ago is not known any more")
	}
	s, _ = Mint(LastWriteWins, s, 1, NewHLC(100_000+RetryWindow.Milliseconds()+1, 0), Write{RequestID: id(200_000)})
	if n := len(s.Versions[0].Past.Replaced()); n != 0 {
		t.Errorf("%d ids are remembered beyond the window", n)
	}
	if s.Versions[0].Past.Vector() != nil {
		t.Error("a vector under last-write-wins")
	}
	s, _ = Mint(LastWriteWins, s, 1, NewHLC(200_000+RetryWindow.Milliseconds(), 0), Write{RequestID: id(200_001)})
	if _, known := s.FindRequest(id(200_000)); !known {
		t.Error("a request ID was evicted before the end of its retry window")
	}
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { clear(b); return len(b), nil }
