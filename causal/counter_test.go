package causal

import (
	"bytes"
	"errors"
	"math"
	"testing"
)

func writerIDAt(ms int64) RequestID { return RequestID{15: 1}.WithMillis(ms) }

func incrementAt(ms, total int64) Write {
	return Write{Counter: &CounterWrite{Tally: Tally{writerIDAt(ms), 1, total}}}
}

func counterDeleteAt(ms int64) Write {
	w := incrementAt(ms, 0)
	w.Tombstone, w.Counter.Reset, w.Counter.ReceivedAt = true, true, NewHLC(ms, 0)
	return w
}

func counterSetAt(ms, value int64) Write {
	w := incrementAt(ms, value)
	w.Counter.Reset, w.Counter.ReceivedAt = true, NewHLC(ms, 0)
	return w
}

// applyToCounter applies w to s as actor a. Writers whose IDs date from foldMillis or earlier are
// folded: their tallies are collapsed into one sum. A reset has read s.
func applyToCounter(t testing.TB, s State, a Actor, w Write, foldMillis int64) State {
	t.Helper()
	return applyAfterRead(t, s, s, a, w, foldMillis)
}

// applyAfterRead is like applyToCounter, for a reset that has read another state.
func applyAfterRead(t testing.TB, read, s State, a Actor, w Write, foldMillis int64) State {
	t.Helper()
	w.Counter.ReadState = read
	v, _, err := WriteCounter(s, a, s.MaxHLC()+1, w, NewHLC(foldMillis, 0))
	if err != nil {
		t.Fatal(err)
	}
	return State{Versions: []Version{v}}
}

func requireCounterValue(t *testing.T, s State, want int64) {
	t.Helper()
	if got, err := CounterValue(s); err != nil || !got.IsInt64() || got.Int64() != want {
		t.Fatalf("the counter is %v (%v), want %d", got, err, want)
	}
}

func TestResetCancelsOnlyWhatItRead(t *testing.T) {
	read := applyToCounter(t, State{}, 1, incrementAt(10, 5), 0)
	later := applyToCounter(t, read, 1, incrementAt(20, 2), 0)
	for _, fold := range []int64{0, 10, 20} {
		requireCounterValue(t, applyAfterRead(t, read, later, 1, counterDeleteAt(30), fold), 2)
		folded := applyToCounter(t, later, 1, incrementAt(25, 1), fold)
		requireCounterValue(t, applyAfterRead(t, read, folded, 1, counterDeleteAt(30), fold), 3)
		if s := applyToCounter(t, later, 1, counterDeleteAt(30), fold); s.LiveAt(100) {
			t.Errorf("a delete that read everything and folded up to %d left the counter", fold)
		}
	}
}

func TestResetThatReadAPurgedCounter(t *testing.T) {
	for _, fold := range []int64{0, 10} {
		purged := applyToCounter(t, applyToCounter(t, State{}, 1, incrementAt(10, 5), 0), 1, counterDeleteAt(20), fold)
		successor := applyToCounter(t, State{}, 2, incrementAt(100, 2), 0)
		requireCounterValue(t, applyAfterRead(t, purged, successor, 2, counterDeleteAt(200), 0), 2)
		requireCounterValue(t, applyAfterRead(t, purged, successor, 2, counterDeleteAt(200), 100), 2)
		if s := applyAfterRead(t, purged, State{}, 2, counterDeleteAt(200), 0); s.LiveAt(100) {
			t.Error("the delete of a purged counter left a value")
		}
	}
}

func TestCounterExceeds64Bits(t *testing.T) {
	var s State
	for ms := range int64(3) {
		s = applyToCounter(t, s, 1, incrementAt(ms+1, math.MaxInt64), ms)
	}
	if view, err := Counter.View(s, 5); err != nil || string(view.Versions[0].Value) != "27670116110564327421" {
		t.Errorf("got %v, %v", view, err)
	}
}

func TestCounterWriterLimit(t *testing.T) {
	var c counterState
	for ms := range int64(MaxCounterWriters) {
		c.increments.tallies = append(c.increments.tallies, Tally{writerIDAt(ms + 1), 1, 1})
	}
	full := State{Versions: []Version{{Dot: Dot{1, 1}, Value: encodeCounter(c)}}}
	if _, _, err := WriteCounter(full, 1, 2, incrementAt(5000, 1), 0); !errors.Is(err, ErrTooManyWriters) {
		t.Errorf("a new writer got %v", err)
	}
	known := Write{Counter: &CounterWrite{Tally: Tally{writerIDAt(7), 2, 3}}}
	requireCounterValue(t, applyToCounter(t, full, 1, known, 0), MaxCounterWriters+2)

	folded := applyToCounter(t, full, 1, incrementAt(5000, 1), 4999)
	requireCounterValue(t, folded, MaxCounterWriters+1)
	if n := folded.Versions[0].CounterWriters(); n != 1 {
		t.Errorf("%d writers remain after folding, want 1", n)
	}
	if _, _, err := WriteCounter(folded, 1, 9, known, 0); !errors.Is(err, ErrWriterClosed) {
		t.Errorf("a folded writer got %v", err)
	}
}

func TestPurgeCounter(t *testing.T) {
	base := applyToCounter(t, State{}, 1, incrementAt(50, 10), 0)
	deleted := applyToCounter(t, base, 1, counterDeleteAt(20), 0)
	purge := func(s State, ms int64) State {
		s, _ = Counter.Purge(s, MaxHLC, NewHLC(ms, 0))
		return s
	}
	if len(purge(deleted, 49).Versions) != 1 || len(purge(deleted, 50).Versions) != 0 {
		t.Error("a deleted counter must be purged when its last writer has ended, and no earlier")
	}
	duplicate := applyToCounter(t, State{}, 2, incrementAt(50, 10), 0)
	if len(purge(Merge(Counter, deleted, duplicate), 50).Versions) != 0 {
		t.Error("a duplicate of a canceled increment keeps the counter from being purged")
	}
	concurrent := applyToCounter(t, base, 2, incrementAt(30, 5), 0)
	requireCounterValue(t, purge(Merge(Counter, deleted, concurrent), 99), 5)

	// A restore can merge the deleted counter with one created under the same key after the purge.
	successor := applyToCounter(t, State{}, 3, incrementAt(100, 1), 0)
	successor = applyToCounter(t, successor, 3, incrementAt(200, 2), 150)
	requireCounterValue(t, Merge(Counter, deleted, successor), 3)
	requireCounterValue(t, Merge(Counter, applyToCounter(t, base, 1, counterDeleteAt(60), 55), successor), 3)
}

func FuzzDecodeCounter(f *testing.F) {
	s := applyToCounter(f, State{}, 1, incrementAt(1, -7), 0)
	f.Add(s.Versions[0].Value)
	f.Add(applyToCounter(f, s, 1, counterDeleteAt(5), 2).Versions[0].Value)
	f.Add(applyToCounter(f, s, 1, counterSetAt(5, 100), 2).Versions[0].Value)
	f.Add([]byte("12"))
	f.Fuzz(func(t *testing.T, b []byte) {
		c, err := decodeCounter(b)
		if err == nil && !bytes.Equal(encodeCounter(c), b) || err != nil && !errors.Is(err, ErrMalformed) {
			t.Errorf("%x decodes to %v, %v", b, c, err)
		}
	})
}

func TestCounterReservesWriters(t *testing.T) {
	longLived := incrementAt(9000, 1)
	longLived.Counter.LongLived = true
	const limit = MaxCounterWriters + reservedCounterWriters
	for writers, want := range map[int64]error{MaxCounterWriters: nil, limit - 1: nil, limit: ErrTooManyWriters} {
		var c counterState
		for ms := range writers {
			c.increments.tallies = append(c.increments.tallies, Tally{writerIDAt(ms + 1), 1, 1})
		}
		s := State{Versions: []Version{{Dot: Dot{1, 1}, Value: encodeCounter(c)}}}
		for _, w := range []Write{longLived, counterDeleteAt(9000)} {
			if _, _, err := WriteCounter(s, 1, 2, w, 0); !errors.Is(err, want) {
				t.Errorf("%+v after %d writers: got %v, want %v", w.Counter, writers, err, want)
			}
		}
	}
}

// counterWithWriters returns a counter to which each writer from first to first+n-1 has added 1.
func counterWithWriters(a Actor, first, n int64) State {
	var c counterState
	for i := range n {
		c.increments.tallies = append(c.increments.tallies, Tally{writerIDAt(first + i), 1, 1})
	}
	return State{Versions: []Version{{Dot: Dot{a, 1}, Value: encodeCounter(c)}}}
}

func TestCounterReservesWritersForNodes(t *testing.T) {
	const clientLimit, limit = MaxCounterWriters + reservedCounterWriters, MaxCounterWritersForNodes
	w := incrementAt(1e6, 1)
	w.Counter.NodeWriter = true

	var merged State // three sides of a network partition have each filled the counter
	for side := range int64(3) {
		merged = Merge(Counter, merged, counterWithWriters(Actor(side+1), 1+side*clientLimit, clientLimit))
	}
	requireCounterValue(t, applyToCounter(t, merged, 1, w, 0), 3*clientLimit+1)

	full := applyToCounter(t, counterWithWriters(1, 1, limit-1), 1, w, 0)
	another := incrementAt(2e6, 1)
	another.Counter.NodeWriter = true
	_, _, err := WriteCounter(full, 1, 9, another, 0)
	if got, ok := errors.AsType[*WriterLimitError](err); !ok || *got != (WriterLimitError{limit, limit}) {
		t.Errorf("a writer beyond the limit got %v", err)
	}

	// A merge may exceed the limit. It loses nothing, known writers continue, and folding ends the excess.
	merged = Merge(Counter, full, counterWithWriters(2, limit, limit))
	w.Counter.Sequence, w.Counter.Total = 2, 2
	requireCounterValue(t, applyToCounter(t, merged, 1, w, 0), 2*limit+1)
	requireCounterValue(t, applyToCounter(t, merged, 1, another, 1e6), 2*limit+1)
}
