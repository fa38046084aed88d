package causal

import (
	"math/rand/v2"
	"slices"
	"testing"
)

func randomPast(rng *rand.Rand, n int) Past {
	var vector []Dot
	var ids []RequestID
	for range rng.IntN(n) {
		vector = append(vector, Dot{Actor(rng.IntN(n)), HLC(rng.IntN(5))})
	}
	for range rng.IntN(n) {
		ids = append(ids, testRequestID(rng.IntN(n)))
	}
	return NewPast(vector, ids)
}

func TestNewPastNormalizes(t *testing.T) {
	vector := []Dot{{3, 1}, {1, 5}, {3, 4}, {2, 0}, {1, 5}}
	ids := []RequestID{testRequestID(2), {}, testRequestID(1), testRequestID(2)}
	before := slices.Clone(vector)
	p := NewPast(vector, ids)
	if !slices.Equal(p.Vector(), []Dot{{1, 5}, {3, 4}}) ||
		!slices.Equal(p.Replaced(), []RequestID{testRequestID(1), testRequestID(2)}) {
		t.Fatal(p)
	}
	if !slices.Equal(vector, before) {
		t.Fatal("the argument was modified")
	}
	if p.MaxHLC() != 5 || p.IsZero() || !NewPast([]Dot{{1, 0}}, []RequestID{{}}).IsZero() {
		t.Fatal(p)
	}
	for d, want := range map[Dot]bool{{1, 5}: true, {1, 6}: false, {3, 1}: true, {2, 1}: false} {
		if p.Covers(d) != want {
			t.Errorf("covers %v: %t", d, !want)
		}
	}
	if !p.HasRequestID(testRequestID(1)) || p.HasRequestID(testRequestID(3)) || p.HasRequestID(RequestID{}) {
		t.Error("HasRequestID returned the wrong result")
	}
}

func TestPastJoin(t *testing.T) {
	rng := newRand(3)
	for range 6_000 {
		a, b, c := randomPast(rng, 6), randomPast(rng, 6), randomPast(rng, 6)
		got := a.Join(b)
		want := NewPast(slices.Concat(a.Vector(), b.Vector()), slices.Concat(a.Replaced(), b.Replaced()))
		if !got.Equal(want) {
			t.Fatalf("%v and %v: %v", a, b, got)
		}
		if !got.Equal(b.Join(a)) || !a.Join(a).Equal(a) || !got.Join(c).Equal(a.Join(b.Join(c))) {
			t.Fatalf("not a join: %v, %v, %v", a, b, c)
		}
		if a.includes(b) != got.Equal(a) {
			t.Fatalf("%v includes %v: %t", a, b, a.includes(b))
		}
	}
}

func TestPastJoinReusesSuperset(t *testing.T) {
	big := NewPast([]Dot{{1, 5}, {2, 5}}, []RequestID{testRequestID(1), testRequestID(2)})
	small := NewPast([]Dot{{2, 4}}, []RequestID{testRequestID(2)})
	if n := testing.AllocsPerRun(10, func() { big.Join(small); small.Join(big); big.Join(big) }); n != 0 {
		t.Fatal(n, "allocations")
	}
}

func TestContextCoversAllVersions(t *testing.T) {
	v1 := makeVersion(1, 10, 1, NewPast([]Dot{{5, 3}}, []RequestID{testRequestID(9)}))
	v2 := makeVersion(2, 20, 0, Past{})
	want := NewPast([]Dot{{1, 10}, {2, 20}, {5, 3}}, []RequestID{testRequestID(1), testRequestID(9)})
	s := stateOf(v1, v2)
	if got := s.Context(); !got.Equal(want) {
		t.Fatal(got)
	}
	if !(State{}).Context().IsZero() || s.MaxHLC() != 20 || (State{Floor: 30}).MaxHLC() != 30 {
		t.Fatal("an empty state has a context, or MaxHLC is wrong")
	}
}

func TestStateOverwriteContext(t *testing.T) {
	own, over := NewPast([]Dot{{1, 10}}, []RequestID{testRequestID(1)}),
		NewPast([]Dot{{1, 10}, {2, 20}}, []RequestID{testRequestID(1), testRequestID(2)})
	s := State{Versions: []Version{
		{Dot: Dot{3, 30}, RequestID: testRequestID(3), Past: own},
		{Dot: Dot{4, 40}, RequestID: testRequestID(4), Past: over},
	}}
	for _, c := range []struct {
		name string
		id   RequestID
		want Past
	}{
		{"present", testRequestID(3), own},
		{"replaced", testRequestID(2), over},
		{"replaced by both", testRequestID(1), own},
		{"unknown", testRequestID(9), s.Context()},
		{"no id", RequestID{}, s.Context()},
	} {
		if got := s.OverwriteContext(c.id); !got.Equal(c.want) {
			t.Errorf("%s: %v, want %v", c.name, got, c.want)
		}
	}
}

// A delete reaches two replicas, followed by a put. The client retries the delete at a replica that
// missed both, which creates a second tombstone with a context read from the others. The put must
// survive on every replica.
func TestDeleteRetriedAtStaleReplica(t *testing.T) {
	old := makeVersion(1, 10, 1, Past{})
	behind := stateOf(old)
	done, _ := Mint(Siblings, behind, 2, 20, Write{
		Context: behind.OverwriteContext(testRequestID(2)), RequestID: testRequestID(2), Tombstone: true,
	})
	ahead, later := Mint(Siblings, done, 3, 30, Write{RequestID: testRequestID(3), Value: []byte("later")})
	again, _ := Mint(Siblings, behind, 4, 40, Write{
		Context: ahead.OverwriteContext(testRequestID(2)), RequestID: testRequestID(2), Tombstone: true,
	})
	for _, merged := range []State{Merge(Siblings, ahead, again), Merge(Siblings, again, ahead)} {
		if len(merged.Versions) != 2 || indexOfDot(merged.Versions, later.Dot) < 0 {
			t.Errorf("the value written after the delete is gone: %v", merged)
		}
		if indexOfDot(merged.Versions, old.Dot) >= 0 {
			t.Errorf("the deleted value reappeared: %v", merged)
		}
	}
}

func TestStateLiveAndFindRequest(t *testing.T) {
	dead := makeVersion(1, 10, 1, NewPast(nil, []RequestID{testRequestID(4)}))
	dead.Tombstone = true
	s := stateOf(dead)
	if s.Live() || (State{}).Live() {
		t.Fatal("a deleted or empty state counts as live")
	}
	s = stateOf(dead, makeVersion(2, 20, 2, Past{}))
	if !s.Live() {
		t.Fatal("a state with a live sibling does not count as live")
	}
	if v, known := s.FindRequest(testRequestID(2)); !known || v != &s.Versions[1] {
		t.Fatal(v, known)
	}
	if v, known := s.FindRequest(testRequestID(4)); !known || v != nil {
		t.Fatal(v, known)
	}
}

func TestDigest(t *testing.T) {
	v1, v2 := makeVersion(1, 10, 1, Past{}), makeVersion(2, 20, 2, contextOf(makeVersion(3, 5, 3, Past{})))
	if (State{Floor: 7}).Digest() != (Digest{}) {
		t.Fatal("a state without versions must have the zero digest")
	}
	whole := stateOf(v1, v2).Digest()
	pruned := v2
	pruned.Past = Past{}
	if whole != (State{Versions: []Version{v1, pruned}, Floor: 3}).Digest() {
		t.Fatal("the digest depends on the causal history or the low watermark")
	}
	if whole == stateOf(v1).Digest() || whole == stateOf(v2).Digest() || whole == (Digest{}) {
		t.Fatal("different dots, equal digests")
	}
	// Nodes on different releases compare digests, so this value must not change.
	if got := whole.String(); got != "4a9340636fa20d90604ada0c9f747ba4" {
		t.Fatal(got)
	}
}
