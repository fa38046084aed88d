package causal

import (
	"errors"
	"fmt"
	"testing"
	"time"
)

func mustDiscard(t *testing.T, p Policy, s State) State {
	t.Helper()
	s, freed := p.DiscardValues(s, MaxHLC, MaxHLC)
	if freed == 0 {
		t.Fatalf("nothing to discard in %s", describeState(s))
	}
	return s
}

// discardWorld is one state of an exhaustive model: three replicas of one version, which touch it,
// discard its value and exchange it. A message can carry any earlier state of its sender, or never
// arrive. The model allows any clock error: a replica may discard at any time, and may touch whenever it
// has the value. Even so, no copy may be live without the value, and no touch may be lost.
type discardWorld struct {
	replicas [3]State
	delayed  State // a message in flight
	touches  int64
	last     Version // the result of the latest touch
}

const maxModelTouches = 3

func (w discardWorld) key() string {
	b := fmt.Append(nil, w.touches, w.last.Touched, w.last.ExpiresAt)
	for _, s := range append(w.replicas[:], w.delayed) {
		b = AppendState(b, s)
	}
	return string(b)
}

func (w discardWorld) successors(p Policy, combine func(Policy, State, State) State) (next []discardWorld) {
	for i, s := range w.replicas {
		with := func(s State) discardWorld {
			changed := w
			changed.replicas[i] = s
			return changed
		}
		discarded, _ := p.DiscardValues(s, MaxHLC, MaxHLC)
		sent := w
		sent.delayed = s
		next = append(next, with(discarded), sent, with(combine(p, s, w.delayed)))
		for _, ttl := range []time.Duration{0, time.Minute} {
			touched, v := Touch(s, nil, hlcAtSecond(11+w.touches), ttl)
			if v != nil && w.touches < maxModelTouches {
				after := with(touched)
				after.touches++
				after.last = *v
				next = append(next, after)
			}
		}
	}
	return next
}

func (w discardWorld) check(p Policy, combine func(Policy, State, State) State) error {
	all := w.delayed
	for _, s := range w.replicas {
		all = combine(p, all, s)
	}
	for _, s := range append(w.replicas[:], all) {
		v := s.Versions[0]
		if !v.Expired(0) && string(v.Value) != "v" {
			return fmt.Errorf("a live copy has the value %q", v.Value)
		}
		if _, err := DecodeState(AppendState(nil, s)); err != nil {
			return err
		}
	}
	if got := all.Versions[0]; got.Touched != w.last.Touched || got.ExpiresAt != w.last.ExpiresAt {
		return errors.New("the latest touch is lost")
	}
	return nil
}

// exploreDiscards visits every state of the model, and returns the distinct states of a replica.
func exploreDiscards(p Policy, combine func(Policy, State, State) State) (map[string]State, error) {
	base := stateAfterWrite(p, State{}, 1, 10, Write{Value: []byte("v"), TTL: time.Minute})
	queue := []discardWorld{{replicas: [3]State{base, base, base}, delayed: base, last: base.Versions[0]}}
	seen, states := map[string]bool{}, map[string]State{}
	for ; len(queue) > 0; queue = queue[1:] {
		w := queue[0]
		if err := w.check(p, combine); err != nil {
			return nil, err
		}
		states[string(AppendState(nil, w.replicas[0]))] = w.replicas[0]
		for _, next := range w.successors(p, combine) {
			if key := next.key(); !seen[key] {
				seen[key] = true
				queue = append(queue, next)
			}
		}
	}
	return states, nil
}

func TestDiscardModel(t *testing.T) {
	withTouches := func(_ Policy, a, b State) State { return a.WithTouches(b.Versions) }
	for _, c := range []struct {
		policy  Policy
		combine func(Policy, State, State) State
	}{{Siblings, Merge}, {LastWriteWins, Merge}, {Siblings, withTouches}} {
		states, err := exploreDiscards(c.policy, c.combine)
		if err != nil || len(states) != 2+3*maxModelTouches {
			t.Fatalf("%v: %d states of a replica: %v", c.policy, len(states), err)
		}
		for _, a := range states {
			for _, b := range states {
				for _, third := range states {
					checkSemilatticeLaws(t, c.policy, a, b, third)
				}
			}
		}
	}
}

func TestDiscardModelDetectsTouchWithoutValue(t *testing.T) {
	_, err := exploreDiscards(Siblings, func(_ Policy, a, b State) State {
		b.Versions = []Version{b.Versions[0]}
		b.Versions[0].Value = nil
		return a.WithTouches(b.Versions)
	})
	if err == nil {
		t.Error("the model accepts a touch that moves without its value")
	}
}

// Replicas with skewed clocks write and touch while messages are lost and nodes crash. Merge must obey
// the semilattice laws for their states with and without values, and give every live version its value.
func TestDiscardsInSimulation(t *testing.T) {
	for _, p := range []Policy{Siblings, LastWriteWins} {
		revived := 0
		for seed := range numSimRuns() / 2 {
			w := newSim(seed, simRules{policy: p})
			for range 100 {
				w.step()
				i := w.rng.IntN(len(w.replicas))
				r := w.replicas[i]
				switch w.rng.IntN(4) {
				case 0:
					h, err := r.clock.NowAfter(r.state.MaxHLC())
					if err != nil {
						t.Fatal(err)
					}
					r.state, _ = Touch(r.state, nil, h, time.Duration(1+w.rng.IntN(4))*time.Hour)
					w.broadcast(i)
				case 1:
					// The oracle does not model that a write replaces expired versions, so the replica
					// keeps its value.
					discarded, _ := p.DiscardValues(r.state, MaxHLC, MaxHLC)
					if discarded.Digest() != r.state.Digest() {
						t.Fatalf("%v, seed %d: discarding changed the digest", p, seed)
					}
					w.states = append(w.states, discarded)
				}
			}
			for range 200 {
				a, b := pick(w.rng, w.states), pick(w.rng, w.states)
				checkSemilatticeLaws(t, p, a, b, pick(w.rng, w.states))
				for _, v := range Merge(p, a, b).Versions {
					if v.hasValue() && string(v.Value) != fmt.Sprint(requestNumber(v.RequestID)) {
						t.Fatalf("%v, seed %d: version %v has the value %q", p, seed, v.Dot, v.Value)
					}
					if at := indexOfDot(a.Versions, v.Dot); at >= 0 && a.Versions[at].ValueDiscarded && v.hasValue() {
						revived++
					}
				}
			}
			if w.converge(); w.firstFailure != "" {
				t.Fatalf("%v, seed %d: %s", p, seed, w.firstFailure)
			}
		}
		if revived == 0 {
			t.Errorf("%v: no merge brought a value back", p)
		}
	}
}

func TestDiscardSelectsVersions(t *testing.T) {
	base := stateAfterWrite(Siblings, State{}, 1, 10, Write{Value: []byte("v"), TTL: time.Minute})
	register := ApplyRegisterWrite(State{}, Dot{1, hlcAtSecond(10)}, Write{Value: []byte("v"), TTL: time.Minute}, 0)
	for name, c := range map[string]struct {
		policy           Policy
		s                State
		cutoff, archived int64
		want             int
	}{
		"expired":              {Siblings, base, 70, 10, 1},
		"not yet expired":      {Siblings, base, 69, 99, 0},
		"write not archived":   {Siblings, base, 99, 9, 0},
		"touch not archived":   {Siblings, mustTouch(t, base, 20, time.Second), 99, 19, 0},
		"no TTL":               {Siblings, mustTouch(t, base, 20, 0), 99, 99, 0},
		"counter":              {Counter, base, 99, 99, 0},
		"linearizable":         {Linear, register, 99, 99, 1},
		"locked":               {Linear, AcquireLock(register, Dot{1, hlcAtSecond(11)}, &Lock{}), 99, 99, 0},
		"empty value":          {Siblings, stateAfterWrite(Siblings, State{}, 1, 10, Write{TTL: time.Second}), 99, 99, 0},
		"discarded previously": {Siblings, mustDiscard(t, Siblings, base), 99, 99, 0},
	} {
		before := string(AppendState(nil, c.s))
		after, freed := c.policy.DiscardValues(c.s, hlcAtSecond(c.cutoff), hlcAtSecond(c.archived))
		if freed != c.want || sameState(after, c.s) != (c.want == 0) || string(AppendState(nil, c.s)) != before {
			t.Errorf("%s: freed %d bytes, want %d", name, freed, c.want)
		}
	}
}

// A purge before the threshold has passed the expiration time would make a merge drop a touched copy.
func TestDiscardedVersionWaitsForItsPurge(t *testing.T) {
	s := mustDiscard(t, Siblings, stateAfterWrite(Siblings, State{}, 1, 10, Write{Value: []byte("v"), TTL: time.Hour}))
	if _, changed := Purge(s, hlcAtSecond(3609), hlcAtSecond(3500)); changed {
		t.Error("the version was purged before its expiration time")
	}
	if left, _ := Purge(s, hlcAtSecond(3610), hlcAtSecond(3500)); len(left.Versions) != 0 {
		t.Errorf("the version was kept: %s", describeState(left))
	}
}

func TestLockTurnsDiscardedValueIntoTombstone(t *testing.T) {
	s := ApplyRegisterWrite(State{}, Dot{1, hlcAtSecond(10)}, Write{Value: []byte("v"), TTL: time.Minute}, 0)
	slowClock := Dot{1, hlcAtSecond(11)}
	s = AcquireLock(mustDiscard(t, Linear, s), slowClock, &Lock{}).WithBallot(Ballot{1, 1})
	if got, err := DecodeState(AppendState(nil, s)); err != nil || got.Live() {
		t.Errorf("got %s: %v", describeState(got), err)
	}
}

func TestDiscardedValueEncoding(t *testing.T) {
	s := mustDiscard(t, Siblings, stateAfterWrite(Siblings, State{}, 1, 10, Write{Value: []byte("v"), TTL: time.Hour}))
	b := AppendState(nil, s)
	if got, err := DecodeState(b); err != nil || !sameState(got, s) || len(b) != s.Size() {
		t.Errorf("%s came back as %s from %d bytes: %v", describeState(s), describeState(got), len(b), err)
	}
	locked := &PaxosMeta{Ballot: Ballot{1, 1}, Transaction: &TransactionMeta{Changed: 6, Lock: &Lock{}}}
	for name, v := range map[string]Version{
		"no TTL":    {Dot: Dot{1, 5}, ValueDiscarded: true},
		"tombstone": {Dot: Dot{1, 5}, ValueDiscarded: true, ExpiresAt: 9, Tombstone: true},
		"locked":    {Dot: Dot{1, 5}, ValueDiscarded: true, ExpiresAt: 9, Paxos: locked},
	} {
		if _, err := DecodeState(AppendState(nil, stateOf(v))); !errors.Is(err, ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
