package causal

import (
	"bytes"
	"testing"
)

func TestErase(t *testing.T) {
	cutoff := NewHLC(1000, 0)
	idAt := func(ms int64) RequestID { return RequestID{4: byte(ms >> 8), 5: byte(ms), 6: 0x70, 8: 0x80} }
	dotAt := func(ms int64) Dot { return Dot{Actor: 1000, HLC: NewHLC(ms, 0)} }
	register := ApplyRegisterWrite(State{}, dotAt(500), Write{RequestID: idAt(500), Value: []byte("old")}, 0)
	locked := func(attemptMs int64) State {
		return AcquireLock(register, dotAt(2000), &Lock{Attempt: idAt(attemptMs), Pending: &PendingWrite{Value: []byte("new")}})
	}
	siblings := State{Versions: []Version{
		{Dot: dotAt(1000), Value: []byte("old"), Touched: NewHLC(3000, 0)}, {Dot: dotAt(1001), Value: []byte("new")},
	}}
	for name, c := range map[string]struct {
		state   State
		wantNew bool
	}{
		"siblings":                            {siblings, true},
		"a linearizable item":                 {register, false},
		"the lock of a later transaction":     {locked(1500), true},
		"the lock of an earlier transaction":  {locked(900), false},
		"a later transaction":                 {ApplyLock(locked(1500), dotAt(3000)), true},
		"an earlier one, unlocked much later": {ApplyLock(locked(900), dotAt(3000)), false},
	} {
		before := AppendState(nil, c.state)
		after := AppendState(nil, c.state.Erase(cutoff))
		if bytes.Contains(after, []byte("old")) || bytes.Contains(after, []byte("new")) != c.wantNew {
			t.Errorf("%s: got %q", name, after)
		}
		if !bytes.Equal(AppendState(nil, c.state), before) {
			t.Errorf("%s: Erase has modified its receiver", name)
		}
	}
}

func TestHasCanceledTotals(t *testing.T) {
	added := applyToCounter(t, State{}, 1, incrementAt(50, 7), 0)
	deleted := applyToCounter(t, added, 1, counterDeleteAt(20), 0)
	for name, test := range map[string]struct {
		state State
		want  bool
	}{
		"purged":            {State{}, false},
		"never deleted":     {added, false},
		"deleted":           {deleted, true},
		"incremented again": {applyToCounter(t, deleted, 1, incrementAt(70, 1), 60), true},
		"folded":            {applyToCounter(t, deleted, 1, counterDeleteAt(70), 60), true},
		"set later":         {applyToCounter(t, State{}, 1, counterSetAt(31, 1), 0), false},
	} {
		if got := test.state.HasCanceledTotals(NewHLC(30, 0)); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}

func TestWithoutEarlierCounters(t *testing.T) {
	deleted := applyToCounter(t, applyToCounter(t, State{}, 1, incrementAt(50, 7), 0), 1, counterDeleteAt(20), 0)
	sameWriter := Write{Counter: &CounterWrite{Tally: Tally{writerIDAt(50), 2, 9}}}
	for numKept, w := range map[int]Write{1: incrementAt(100, 2), 2: sameWriter} {
		later := applyToCounter(t, State{}, 2, w, 0)
		later.Versions[0].Dot.HLC = NewHLC(40, 0)
		got := Merge(Counter, deleted, later).WithoutEarlierCounters()
		if requireCounterValue(t, got, 2); len(got.Versions) != numKept {
			t.Errorf("after %+v, %d versions remain, want %d", w.Counter.Tally, len(got.Versions), numKept)
		}
	}
}
