package causal

import "testing"

func TestConcurrentSetsDoNotAddUp(t *testing.T) {
	common := applyToCounter(t, State{}, 1, incrementAt(1, 1), 0)
	a := applyToCounter(t, applyToCounter(t, common, 1, incrementAt(2, 2), 0), 1, counterSetAt(10, 300), 0)
	b := applyToCounter(t, applyToCounter(t, common, 2, incrementAt(3, 4), 0), 2, counterSetAt(20, 100), 0)
	unseen := applyToCounter(t, common, 3, incrementAt(4, 8), 0)
	all := Merge(Counter, Merge(Counter, a, b), unseen)
	requireCounterValue(t, all, 108)
	for _, fold := range []int64{10, 20} {
		folded := applyToCounter(t, all, 1, incrementAt(30, 16), fold)
		requireCounterValue(t, folded, 124)
		requireCounterValue(t, Merge(Counter, folded, a), 124)
	}
}

func TestSetWinsOverFoldedSet(t *testing.T) {
	folded := applyToCounter(t, applyToCounter(t, State{}, 1, counterSetAt(10, 300), 0), 1, incrementAt(30, 1), 10)
	requireCounterValue(t, Merge(Counter, folded, applyToCounter(t, State{}, 2, counterSetAt(20, 100), 0)), 101)
}

func TestSetWinsOverTheSetThatItRead(t *testing.T) {
	s := applyToCounter(t, State{}, 1, counterSetAt(20, 300), 0)
	requireCounterValue(t, applyToCounter(t, s, 2, counterSetAt(10, 100), 0), 100)
}

func TestSetAndConcurrentDelete(t *testing.T) {
	neverSet := applyToCounter(t, State{}, 1, incrementAt(1, 5), 0)
	onceSet := applyToCounter(t, State{}, 1, counterSetAt(1, 5), 0)
	for _, tc := range []struct {
		read           State
		deleteAt, want int64
		isOrdered      bool
	}{{neverSet, 10, 100, false}, {neverSet, 30, 100, false}, {onceSet, 10, 100, true}, {onceSet, 30, 0, true}} {
		set, del := counterSetAt(20, 100), counterDeleteAt(tc.deleteAt)
		if !set.ReplacesCounterBase(tc.read) || del.ReplacesCounterBase(tc.read) != tc.isOrdered {
			t.Errorf("%+v: ReplacesCounterBase is wrong", tc)
		}
		requireCounterValue(t, Merge(Counter, applyToCounter(t, tc.read, 2, set, 0), applyToCounter(t, tc.read, 3, del, 0)), tc.want)
	}
}

func TestDeleteCoversEveryAttemptOfASet(t *testing.T) {
	retry := counterSetAt(10, 100)
	retry.Counter.ReceivedAt = NewHLC(15, 0)
	first, second := applyToCounter(t, State{}, 1, counterSetAt(10, 100), 0), applyToCounter(t, State{}, 2, retry, 0)
	requireCounterValue(t, Merge(Counter, first, second), 100)

	deleted := Merge(Counter, applyToCounter(t, first, 1, counterDeleteAt(20), 0), second)
	requireCounterValue(t, deleted, 0)
	if purged, _ := Counter.Purge(deleted, MaxHLC, NewHLC(20, 0)); len(purged.Versions) != 0 {
		t.Error("the base keeps a deleted counter from being purged")
	}
}

func TestCounterSetToZeroExists(t *testing.T) {
	if s := applyToCounter(t, State{}, 1, counterSetAt(10, 0), 0); !s.LiveAt(100) {
		t.Error("the counter is deleted")
	}
}

// resetByRelease08 applies a reset as release 0.8 does: it cancels all tallies, and adds its own.
func resetByRelease08(t *testing.T, s State, a Actor, w Write) State {
	t.Helper()
	c, err := joinCounter(s)
	if err != nil {
		t.Fatal(err)
	}
	c = counterState{increments: c.increments.with(w.Counter.Tally), canceledIncrements: c.increments}
	return State{Versions: []Version{{Dot: Dot{a, s.MaxHLC() + 1}, Value: encodeCounter(c)}}}
}

func TestSetsBesideRelease08(t *testing.T) {
	for _, value := range []int64{-100, 100} {
		set := applyToCounter(t, State{}, 1, counterSetAt(10, value), 0)
		replaced := Merge(Counter, set, resetByRelease08(t, set, 2, counterSetAt(20, 7)))
		requireCounterValue(t, replaced, 7)
		requireCounterValue(t, applyToCounter(t, replaced, 1, counterSetAt(30, 9), 0), 9)

		otherAttempt := resetByRelease08(t, State{}, 2, counterSetAt(10, value))
		requireCounterValue(t, Merge(Counter, set, otherAttempt), value)
	}
}

func TestReceiptCannotNameTheBase(t *testing.T) {
	s := applyToCounter(t, State{}, 1, counterSetAt(10, 100), 0)
	if tally, found := NewReceipt(Tally{Writer: baseWriter, Sequence: 1}, 0).FindTally(s); found {
		t.Errorf("found %+v", tally)
	}
}
