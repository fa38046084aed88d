package causal

import (
	"errors"
	"slices"
	"testing"
	"time"
)

func hlcAtSecond(n int64) HLC { return NewHLC(n*1000, 0) }

// stateAfterWrite returns s after a writer that has read s applies request n at the given second.
func stateAfterWrite(p Policy, s State, n int, at int64, w Write) State {
	w.Context, w.RequestID = s.Context(), testRequestID(n)
	s, _ = Mint(p, s, Actor(n), hlcAtSecond(at), w)
	return s
}

func mustTouch(t *testing.T, s State, at int64, ttl time.Duration) State {
	t.Helper()
	s, v := Touch(s, nil, hlcAtSecond(at), ttl)
	if v == nil {
		t.Fatalf("nothing to touch at second %d in %s", at, describeState(s))
	}
	return s
}

func TestTouchMerges(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		base := stateAfterWrite(p, State{}, 1, 10, Write{Value: []byte("v"), TTL: time.Minute})
		long, short := mustTouch(t, base, 30, time.Hour), mustTouch(t, base, 31, time.Second)
		deleted := stateAfterWrite(p, base, 2, 20, Write{Tombstone: true})
		replaced := stateAfterWrite(p, base, 2, 20, Write{Value: []byte("w")})
		purged := State{Floor: hlcAtSecond(25), PurgeLevel: hlcAtSecond(25)}
		for name, c := range map[string]struct{ other, want State }{
			"untouched copy":         {base, long},
			"later, shorter touch":   {short, short},
			"earlier delete":         {deleted, deleted},
			"earlier put":            {replaced, replaced},
			"delete that was purged": {purged, purged},
		} {
			for _, got := range []State{Merge(p, long, c.other), Merge(p, c.other, long)} {
				if !sameState(got, c.want) {
					t.Errorf("%v, %s: got %s, want %s", p, name, describeState(got), describeState(c.want))
				}
			}
		}
		// A touch from a state without watermarks, such as a hint, still extends the TTL of a
		// version that is below the owner's GC threshold.
		if got := Merge(p, base.WithWatermarksFrom(purged), long); !sameState(got.WithoutWatermarks(), long) {
			t.Errorf("%v: the touch of an old version was dropped: %s", p, describeState(got))
		}
		tie := mustTouch(t, base, 30, time.Minute)
		checkSemilatticeLaws(t, p, long, tie, base)
		if long.Digest() == base.Digest() || long.Digest() == tie.Digest() {
			t.Errorf("%v: the digest does not cover the touch", p)
		}
	}
}

func TestTouchSelectsVersions(t *testing.T) {
	live, other := makeVersion(1, 1, 1, Past{}), makeVersion(2, 2, 2, Past{})
	expired, tombstone := makeVersion(3, 3, 3, Past{}), makeVersion(4, 4, 4, Past{})
	expired.ExpiresAt, tombstone.Tombstone = hlcAtSecond(5), true
	s := stateOf(live, other, expired, tombstone)
	for _, c := range []struct {
		only []Dot
		want []int
	}{
		{nil, []int{1, 2}},
		{[]Dot{other.Dot, expired.Dot}, []int{2}},
		{[]Dot{expired.Dot, tombstone.Dot, {9, 9}}, nil},
	} {
		after, last := Touch(s, c.only, hlcAtSecond(5), time.Second)
		var got []int
		for _, v := range after.Versions {
			if v.Touched == hlcAtSecond(5) && v.ExpiresAt == hlcAtSecond(6) {
				got = append(got, requestNumber(v.RequestID))
			}
		}
		if !slices.Equal(got, c.want) || (last == nil) != (c.want == nil) || s.LastTouched() != 0 {
			t.Errorf("only %v: touched %v, want %v; the argument is now %s", c.only, got, c.want, describeState(s))
		}
	}
}

func TestPurgeWaitsForTouch(t *testing.T) {
	base := stateAfterWrite(Siblings, State{}, 1, 10, Write{TTL: time.Minute})
	if _, changed := Purge(mustTouch(t, base, 30, time.Hour), hlcAtSecond(500), hlcAtSecond(400)); changed {
		t.Error("an extended value was purged by its first expiration time")
	}
	short := mustTouch(t, base, 30, time.Second)
	if _, changed := Purge(short, hlcAtSecond(90), hlcAtSecond(29)); changed {
		t.Error("a value was purged before its touch was old enough")
	}
	if left, _ := Purge(short, hlcAtSecond(92), short.PurgeableAt()); len(left.Versions) != 0 {
		t.Errorf("an expired value was kept: %s", describeState(left))
	}
}

func TestTouchEncoding(t *testing.T) {
	base := stateAfterWrite(Siblings, State{}, 1, 10, Write{Value: []byte("v")})
	for _, ttl := range []time.Duration{0, time.Hour} {
		s := mustTouch(t, base, 30, ttl)
		b := AppendState(nil, s)
		if got, err := DecodeState(b); err != nil || !sameState(got, s) || len(b) != s.Size() {
			t.Errorf("%s came back as %s from %d bytes: %v", describeState(s), describeState(got), len(b), err)
		}
	}
	for name, v := range map[string]Version{
		"before the write": {Dot: Dot{1, 5}, Touched: 5},
		"tombstone":        {Dot: Dot{1, 5}, Touched: 6, Tombstone: true},
		"linear":           {Dot: Dot{1, 5}, Touched: 6, Paxos: &PaxosMeta{Ballot: Ballot{1, 1}}},
	} {
		if _, err := DecodeState(AppendState(nil, stateOf(v))); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestRemainingTTL(t *testing.T) {
	until := func(s int64) Version { return Version{ExpiresAt: hlcAtSecond(s)} }
	for name, c := range map[string]struct {
		s    State
		want time.Duration
	}{
		"never written":      {State{}, time.Hour},
		"deleted":            {stateOf(Version{Tombstone: true}), time.Hour},
		"expired":            {stateOf(until(10)), time.Hour},
		"live":               {stateOf(until(15)), 5 * time.Second},
		"siblings":           {stateOf(until(17), until(15), Version{Tombstone: true}), 7 * time.Second},
		"one never expiring": {stateOf(until(15), Version{}), 0},
	} {
		if got := c.s.RemainingTTL(hlcAtSecond(10), time.Hour); got != c.want {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// Random touches (TTL changes) must not change which versions replicas hold, so the oracle ignores
// them. Merge must still obey the semilattice laws, and replicas must converge on the latest touch.
func TestTouchesInSimulation(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		survivors := 0
		for seed := range numSimRuns() / 2 {
			w := newSim(seed, simRules{policy: p})
			for range 80 {
				w.step()
				if i := w.rng.IntN(3 * len(w.replicas)); i < len(w.replicas) {
					r := w.replicas[i]
					h, err := r.clock.NowAfter(r.state.MaxHLC())
					if err != nil {
						t.Fatal(err)
					}
					r.state, _ = Touch(r.state, nil, h, time.Duration(w.rng.IntN(4))*time.Hour)
					w.checkReplica(i)
					w.broadcast(i)
				}
			}
			latest := map[Dot]HLC{}
			for _, r := range w.replicas {
				for _, v := range r.state.Versions {
					latest[v.Dot] = max(latest[v.Dot], v.Touched)
				}
			}
			if w.converge(); w.firstFailure != "" {
				t.Fatalf("%v, seed %d: %s", p, seed, w.firstFailure)
			}
			for _, v := range w.replicas[0].state.Versions {
				if v.Touched < latest[v.Dot] {
					t.Fatalf("%v, seed %d: version %v lost its touch at %v", p, seed, v.Dot, latest[v.Dot])
				}
				if v.Touched != 0 {
					survivors++
				}
			}
			for range 50 {
				checkSemilatticeLaws(t, p, pick(w.rng, w.states), pick(w.rng, w.states), pick(w.rng, w.states))
			}
		}
		if survivors == 0 {
			t.Errorf("%v: no touched version survived in any run", p)
		}
	}
}

func TestTouchOutlivesItsAttempt(t *testing.T) {
	for _, p := range []Policy{Siblings, AddWins, LastWriteWins} {
		merge := func(states ...State) (out State) {
			for _, s := range states {
				out = MergeKeepingTouches(p, out, s)
			}
			return out
		}
		put := Write{RequestID: testRequestID(1).WithMillis(10_000), Value: []byte("v"), TTL: 20 * time.Second}
		retry, _ := Mint(p, State{}, 1, hlcAtSecond(11), put)
		late, winner := Mint(p, State{}, 2, hlcAtSecond(15), put)
		discarded, _ := p.DiscardValues(late, MaxHLC, MaxHLC)
		long := mustTouch(t, retry, 12, time.Hour)
		for name, tc := range map[string]struct {
			states [3]State
			want   HLC
		}{
			"extended":              {[3]State{late, retry, long}, hlcAtSecond(3612)},
			"then made permanent":   {[3]State{late, long, mustTouch(t, long, 13, 0)}, 0},
			"then shortened":        {[3]State{late, long, mustTouch(t, long, 13, time.Second)}, hlcAtSecond(14)},
			"after the late one":    {[3]State{late, long, mustTouch(t, long, 16, 0)}, 0},
			"winner touched later":  {[3]State{late, long, mustTouch(t, late, 16, time.Second)}, hlcAtSecond(17)},
			"winner lost its value": {[3]State{discarded, retry, long}, hlcAtSecond(3612)},
		} {
			a, b, c := tc.states[0], tc.states[1], tc.states[2]
			first := merge(a, b, c)
			if v := first.Versions[0]; v.Dot != winner.Dot || v.ExpiresAt != tc.want || string(v.Value) != "v" {
				t.Errorf("%v, %s: got %+v, want the late attempt with its value, expiring at %v", p, name, v, tc.want)
			}
			if _, err := DecodeState(AppendState(nil, first)); err != nil {
				t.Errorf("%v, %s: %v", p, name, err)
			}
			for i, got := range []State{
				merge(c, b, a), merge(c, a, b), merge(merge(a, b), merge(a, c)), merge(first, a, b, c),
				a.WithTouches(slices.Concat(b.Versions, c.Versions)),
			} {
				if got.Digest() != first.Digest() {
					t.Errorf("%v, %s: order %d gives %+v, want %+v", p, name, i, got, first)
				}
			}
		}
	}
}
