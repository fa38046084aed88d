package causal

import "testing"

func TestAddWins(t *testing.T) {
	now := NewHLC(1000, 0)
	write := func(s State, a Actor, requested int64, w Write) State {
		now++
		w.RequestID = writerIDAt(requested)
		s, _ = Mint(AddWins, s, a, now, w)
		return s
	}
	want := func(s State, value string, stored int) {
		t.Helper()
		view, err := AddWins.View(s, now)
		if err != nil || len(view.Versions) != 1 || string(view.Versions[0].Value) != value || len(s.Versions) != stored {
			t.Errorf("the view of %v is %v (%v), want %q of %d versions", s, view, err, value, stored)
		}
	}
	a, b := Write{Value: []byte("a")}, Write{Value: []byte("b")}
	first, concurrent := write(State{}, 1, 1, a), write(State{}, 2, 2, b)
	want(write(first, 1, 2, b), "b", 1)
	want(Merge(AddWins, first, concurrent), "b", 2)

	removed := write(first, 1, 3, Write{Tombstone: true, Context: first.Context()})
	want(Merge(AddWins, removed, concurrent), "b", 2)

	// A delayed duplicate of the removed add neither resurrects it nor replaces the concurrent add.
	want(Merge(AddWins, removed, write(State{}, 3, 1, a)), "", 1)
	want(Merge(AddWins, removed, write(concurrent, 2, 1, a)), "b", 2)

	// The first add stays removed when a later add is replaced by its own retry on a coordinator
	// that never saw the tombstone.
	retried := Merge(AddWins, write(removed, 1, 4, b), write(State{}, 3, 4, b))
	if stale := Merge(AddWins, retried, first); stale.Has(first.Versions[0].Dot) {
		t.Errorf("a removed add returned: %v", stale)
	}

	// A value that follows a tombstone stays replaced after its request ID has been evicted.
	stale := write(removed, 1, 5, a)
	current := stale
	for requested := range int64(2 * maxHistoryEntries) {
		current = write(current, 2, 6+requested, b)
	}
	want(Merge(AddWins, stale, write(current, 2, 999, Write{Tombstone: true, Context: current.Context()})), "", 1)

	// Puts that arrive in reverse order do not accumulate.
	var reversed State
	for requested := int64(50); requested > 0; requested-- {
		reversed = write(reversed, 1, requested, a)
	}
	want(reversed, "a", maxNewerSiblingsKept+1)
}
