package causal

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"
)

// naiveMerge is a reference implementation of Merge. It takes the union of the versions, drops
// those that the watermarks show to be purged, and compares the rest pairwise.
func naiveMerge(p Policy, a, b State) State {
	union := map[Dot]Version{}
	for _, side := range [][2]State{{a, b}, {b, a}} {
		own, other := side[0], side[1]
		for _, v := range own.Versions {
			i := slices.IndexFunc(other.Versions, func(o Version) bool { return o.Dot == v.Dot })
			if i >= 0 {
				o := other.Versions[i].Past
				v.Past = NewPast(append(slices.Clone(v.Past.Vector()), o.Vector()...),
					append(slices.Clone(v.Past.Replaced()), o.Replaced()...))
			} else if v.Dot.HLC <= other.PurgeLevel && own.Floor < other.PurgeLevel {
				continue
			}
			union[v.Dot] = v
		}
	}
	out := State{Floor: max(a.Floor, b.Floor), PurgeLevel: max(a.PurgeLevel, b.PurgeLevel)}
	for _, v := range union {
		if !slices.ContainsFunc(versionsOf(union), func(o Version) bool { return naiveReplaces(p, o, v) }) {
			out.Versions = append(out.Versions, v)
		}
	}
	slices.SortFunc(out.Versions, func(v, o Version) int { return v.Dot.Compare(o.Dot) })
	return out
}

func versionsOf(m map[Dot]Version) (out []Version) {
	for _, v := range m {
		out = append(out, v)
	}
	return out
}

func naiveReplaces(p Policy, v, o Version) bool {
	if p == LastWriteWins || v.RequestID == o.RequestID && !v.RequestID.IsZero() {
		return v.Dot.Compare(o.Dot) > 0
	}
	if naiveHistoryCovers(v, o) && naiveHistoryCovers(o, v) {
		return v.Dot.Compare(o.Dot) > 0
	}
	return naiveHistoryCovers(v, o)
}

func naiveHistoryCovers(v, o Version) bool {
	for _, d := range v.Past.Vector() {
		if d.Actor == o.Dot.Actor && d.HLC >= o.Dot.HLC {
			return true
		}
	}
	return slices.Contains(v.Past.Replaced(), o.RequestID)
}

// randomState returns a random canonical state. It uses few actors, timestamps and request IDs so
// that collisions are common. A dot determines its write, but its causal history may differ between
// copies, as it does after a purge. Vector entries stay below the version's HLC, as Mint
// guarantees.
func randomState(rng *rand.Rand, p Policy) State {
	var s State
	for range rng.IntN(6) {
		actor, hlc := uint64(1+rng.IntN(4)), uint64(1+rng.IntN(8))
		n := int(actor*31+hlc*7) % 12
		var vector []Dot
		var ids []RequestID
		for range rng.IntN(3) {
			vector = append(vector, Dot{Actor(1 + rng.IntN(4)), HLC(rng.Uint64N(hlc))})
			if x := rng.IntN(12); x != n {
				ids = append(ids, testRequestID(x))
			}
		}
		s = naiveMerge(p, s, stateOf(makeVersion(actor, hlc, n, NewPast(vector, ids))))
	}
	if rng.IntN(2) == 0 {
		s.Floor = HLC(rng.IntN(9))
		s.PurgeLevel = HLC(rng.IntN(int(s.Floor) + 1))
	}
	return s
}

func TestMergeMatchesReference(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		rng := newRand(1)
		for range 6_000 {
			a, b := randomState(rng, p), randomState(rng, p)
			got, want := Merge(p, a, b), naiveMerge(p, a, b)
			if !sameState(got, want) {
				t.Fatalf("%v:\na %s\nb %s\ngot  %s\nwant %s",
					p, describeState(a), describeState(b), describeState(got), describeState(want))
			}
			if back := Merge(p, b, a); !sameState(got, back) {
				t.Fatalf("%v: not commutative:\na %s\nb %s", p, describeState(a), describeState(b))
			}
			checkCanonical(t, got)
		}
	}
}

// writeHistory is a sequence of writes to one item. Write i has HLC i+1 and a distinct actor.
type writeHistory struct {
	versions  []Version
	seenMasks []uint // per write, a transitively closed bitmask of the writes it has seen
}

func randomHistory(rng *rand.Rand) writeHistory {
	var h writeHistory
	for i := range 8 {
		var seen uint
		for j := range i {
			if rng.IntN(3) == 0 {
				seen |= h.seenMasks[j] | 1<<j
			}
		}
		var past []Dot
		for j := range i {
			if seen>>j&1 == 1 {
				past = append(past, h.versions[j].Dot)
			}
		}
		v := makeVersion(uint64(i+1), uint64(i+1), i+1, NewPast(past, nil))
		v.Tombstone = seen != 0 && rng.IntN(2) == 0
		h.versions, h.seenMasks = append(h.versions, v), append(h.seenMasks, seen)
	}
	return h
}

// replicaState returns the state of a replica whose low watermark is floor and whose tombstone GC
// threshold is level. The replica has every write up to floor, plus the writes in the bitmask
// knows.
func (h writeHistory) replicaState(knows uint, floor, level HLC) State {
	for i := range h.versions {
		if knows>>i&1 == 1 || h.versions[i].Dot.HLC <= floor {
			knows |= 1<<i | h.seenMasks[i]
		}
	}
	s := State{Floor: floor, PurgeLevel: level}
	for i, v := range h.versions {
		replaced := false
		for j := range h.versions {
			replaced = replaced || knows>>j&1 == 1 && h.seenMasks[j]>>i&1 == 1
		}
		if knows>>i&1 == 1 && !replaced {
			s.Versions = append(s.Versions, v)
		}
	}
	s, _ = Purge(s, level, level)
	return s
}

// TestMergeWithAccurateWatermarksIsAJoin checks that merging replicas with accurate watermarks, in
// any order, equals one replica that has seen all their writes, apart from purged data.
func TestMergeWithAccurateWatermarksIsAJoin(t *testing.T) {
	rng := newRand(2)
	for range 6_000 {
		h := randomHistory(rng)
		var all State
		var knows uint
		for range 2 + rng.IntN(3) {
			k, floor := uint(rng.IntN(1<<8)), HLC(rng.IntN(9))
			s := h.replicaState(k, floor, HLC(rng.IntN(int(floor)+1)))
			knows |= k
			if rng.IntN(2) == 0 {
				all = Merge(Siblings, all, s)
			} else {
				all = Merge(Siblings, s, all)
			}
		}
		got, _ := Purge(all, all.PurgeLevel, all.PurgeLevel)
		if want := h.replicaState(knows, all.Floor, all.PurgeLevel); !sameState(got, want) {
			t.Fatalf("got  %s\nwant %s", describeState(got), describeState(want))
		}
	}
}

func TestGCThresholdDropsPurgedVersions(t *testing.T) {
	old, fresh := makeVersion(1, 10, 1, Past{}), makeVersion(2, 20, 2, Past{})
	both := stateOf(old, fresh)
	purged := State{Versions: []Version{fresh}, Floor: 10, PurgeLevel: 10}
	for _, p := range []Policy{Siblings, LastWriteWins} {
		requireVersions(t, Merge(p, both, purged), 2)
		requireVersions(t, Merge(p, stateOf(old), State{Floor: 10, PurgeLevel: 10}))
		requireVersions(t, Merge(p, stateOf(old), State{Floor: 10, PurgeLevel: 9}), 1)
		requireVersions(t, Merge(p, stateOf(old), State{Versions: []Version{old}, Floor: 10, PurgeLevel: 10}), 1)
	}
	// A version that the GC threshold drops must not replace others, even if its history covers
	// them.
	gone := makeVersion(3, 9, 3, NewPast([]Dot{fresh.Dot}, nil))
	requireVersions(t, Merge(Siblings, purged, stateOf(gone)), 2)
}

// TestMergeRestoresLostVersion checks that Merge distinguishes a lost version from a purged one. A
// version that one replica lacks survives if its holder's low watermark has reached that replica's
// GC threshold.
func TestMergeRestoresLostVersion(t *testing.T) {
	v := makeVersion(1, 10, 1, Past{})
	lost := State{Floor: 50, PurgeLevel: 30}
	for _, p := range []Policy{Siblings, LastWriteWins} {
		for floor, want := range map[HLC][]int{29: nil, 30: {1}, 50: {1}, 60: {1}} {
			has := State{Versions: []Version{v}, Floor: floor, PurgeLevel: min(floor, 30)}
			requireVersions(t, Merge(p, lost, has), want...)
			requireVersions(t, Merge(p, has, lost), want...)
		}
	}
}

func TestPurge(t *testing.T) {
	offset := 500 * time.Millisecond
	at := func(ms int64) HLC { return NewHLC(ms, 3) }
	level := at(1_000_000)
	before := PurgeBefore(level, offset)
	if want := at(1_000_000 - 60_000 - 500 - 1); before != want {
		t.Fatalf("before %v, want %v", before, want)
	}
	if PurgeBefore(at(60_500), offset) != 0 || PurgeBefore(0, offset) != 0 {
		t.Fatal("PurgeBefore is nonzero for a threshold within the safety margin")
	}
	past := NewPast([]Dot{{9, 1}}, nil)
	version := func(actor uint64, h HLC) Version { return makeVersion(actor, uint64(h), int(actor), past) }
	tomb, expired, expiring, young := version(1, before), version(2, before), version(3, before), version(4, before+1)
	tomb.Tombstone, young.Tombstone = true, true
	expired.ExpiresAt, expiring.ExpiresAt = level, level+1
	s := stateOf(tomb, expired, expiring, young)
	s.Floor, s.PurgeLevel = level, level
	got, changed := Purge(s, level, before)
	requireVersions(t, got, 3, 4)
	if !changed || got.Floor != level || !got.Versions[0].Past.IsZero() || got.Versions[1].Past.IsZero() {
		t.Fatal(describeState(got))
	}
	if again, changed := Purge(got, level, before); changed || &again.Versions[0] != &got.Versions[0] {
		t.Fatal("purged twice")
	}
	if got.PurgeableAt() != young.Dot.HLC || (State{}).PurgeableAt() != 0 ||
		stateOf(makeVersion(1, 5, 1, Past{})).PurgeableAt() != 0 {
		t.Fatal(got.PurgeableAt())
	}
	if s, _ := Purge(stateOf(tomb), level, before); s.Versions != nil {
		t.Fatal(describeState(s))
	}
	if s.Versions[0].Past.IsZero() {
		t.Fatal("the input was modified")
	}
}

// Under the linearizable policy the higher ballot wins regardless of the dots, and the same write
// has a different digest at each ballot.
func TestMergeLinearizable(t *testing.T) {
	at := func(number, hlc uint64, n int) State {
		v := makeVersion(1, hlc, n, Past{})
		v.Paxos = &PaxosMeta{Ballot: Ballot{number, 7}}
		return stateOf(v)
	}
	older, newer := at(5, 90, 1), at(6, 80, 2)
	for _, sides := range [][2]State{{older, newer}, {newer, older}, {newer, {}}, {newer, newer}} {
		requireVersions(t, Merge(Linear, sides[0], sides[1]), 2)
	}
	again := at(7, 80, 2)
	if again.Digest() == newer.Digest() {
		t.Error("a write that was proposed twice has one digest")
	}
	if got := Merge(Linear, newer, again); got.Versions[0].Paxos.Ballot.Number != 7 {
		t.Errorf("the ballot is %v", got.Versions[0].Paxos.Ballot)
	}
}

func TestMergeJoinsHistoriesOfSameDot(t *testing.T) {
	a := makeVersion(1, 10, 1, NewPast([]Dot{{2, 5}}, []RequestID{testRequestID(2)}))
	b := makeVersion(1, 10, 1, NewPast([]Dot{{2, 4}, {3, 3}}, []RequestID{testRequestID(3)}))
	want := NewPast([]Dot{{2, 5}, {3, 3}}, []RequestID{testRequestID(2), testRequestID(3)})
	for _, p := range []Policy{Siblings, LastWriteWins} {
		got := Merge(p, stateOf(a), stateOf(b))
		if len(got.Versions) != 1 || !got.Versions[0].Past.Equal(want) {
			t.Fatalf("%v: %s", p, describeState(got))
		}
		// Merge must not modify its inputs.
		if len(a.Past.Vector()) != 1 || len(b.Past.Vector()) != 2 {
			t.Fatal("an input was modified")
		}
	}
}

func TestMergeReusesInput(t *testing.T) {
	v1 := makeVersion(1, 10, 1, Past{})
	v2 := makeVersion(2, 20, 2, contextOf(v1))
	v3 := makeVersion(3, 15, 3, Past{})
	older, newer := stateOf(v1, v3), stateOf(v3, v2)
	for name, in := range map[string][2]State{
		"equal":        {newer, stateOf(slices.Clone(newer.Versions)...)},
		"subsumes":     {newer, older},
		"against none": {newer, {}},
		"a prefix":     {newer, stateOf(v3)},
	} {
		for _, side := range [][2]State{{in[0], in[1]}, {in[1], in[0]}} {
			var got State
			allocs := testing.AllocsPerRun(10, func() { got = Merge(Siblings, side[0], side[1]) })
			if allocs != 0 || !sameState(got, newer) {
				t.Errorf("%s: %v allocations, %s", name, allocs, describeState(got))
			}
		}
	}
}

// TestReusedRequestID checks that Merge keeps the higher dot when a reused request ID makes two
// versions appear to replace each other.
func TestReusedRequestID(t *testing.T) {
	x1 := makeVersion(1, 10, 1, Past{})
	y := makeVersion(2, 20, 2, contextOf(x1))
	x2 := makeVersion(3, 30, 1, NewPast([]Dot{y.Dot}, []RequestID{y.RequestID}))
	requireVersions(t, Merge(Siblings, stateOf(y), stateOf(x2)), 1)
	requireVersions(t, Merge(Siblings, stateOf(x2), stateOf(y)), 1)
	if y.Replaces(&x2) || !x2.Replaces(&y) {
		t.Fatal("the higher dot should stay")
	}
}

func TestZeroRequestIDsAreDifferentWrites(t *testing.T) {
	s := Merge(Siblings, stateOf(makeVersion(1, 10, 0, Past{})), stateOf(makeVersion(2, 20, 0, Past{})))
	if len(s.Versions) != 2 {
		t.Fatal(describeState(s))
	}
	if _, known := s.FindRequest(RequestID{}); known {
		t.Fatal("the zero id is known")
	}
}
