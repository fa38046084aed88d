package storage

import (
	"errors"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// TestCounterGCWaitsForWatermarks checks that a counter's per-writer tallies are compacted, and a
// deleted counter is purged, only below the GC threshold. A rebuilding replica must reject counter
// writes.
func TestCounterGCWaitsForWatermarks(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("a", "visits")
	var read causal.State
	write := func(isDelete bool) (writers int, err error) {
		w := s.newWrite("")
		w.Tombstone = isDelete
		w.Counter = &causal.CounterWrite{Tally: causal.Tally{Writer: w.RequestID, Sequence: 1}, Reset: isDelete, ReadState: read}
		result, _, err := s.Put(t.Context(), PutRequest{Key: k, Policy: causal.Counter, Group: 3, Write: w})
		if err == nil {
			read = result.State
		}
		return result.Version.CounterWriters(), err
	}
	wantWriters := func(isDelete bool, want int) {
		t.Helper()
		if got, err := write(isDelete); err != nil || got != want {
			t.Fatalf("the counter has %d writers (%v), want %d", got, err, want)
		}
	}
	wantWriters(false, 1)
	threshold := s.advanceClock(t, time.Hour)
	wantWriters(false, 2)
	s.setWatermarks(t, k, 0, threshold, true)
	if _, err := write(false); !errors.Is(err, ErrStaleReplica) {
		t.Errorf("a rebuilding replica returned %v", err)
	}
	s.setWatermarks(t, k, threshold, threshold, false)
	wantWriters(true, 2) // the first writer's tally is compacted

	counters := func(uint64) (int, causal.Policy) { return 3, causal.Counter }
	for wantRemoved, threshold := range []causal.HLC{threshold, s.advanceClock(t, time.Hour)} {
		s.setWatermarks(t, k, threshold, threshold, false)
		if got, err := s.Purger().Purge(t.Context(), counters, noDelay); err != nil || got.RemovedItems != wantRemoved {
			t.Errorf("purged %+v (%v), want %d removed items", got, err, wantRemoved)
		}
	}
}

// The tally of an old request may have been folded, so sharing a newer request's write could count it twice.
func TestSharedIncrementMustBeWithinTheRetryWindow(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	increment := func() causal.Write {
		w := s.newWrite("")
		writer := w.RequestID.WithMillis(w.RequestID.Millis() + causal.CounterWriterLifetime.Milliseconds())
		w.Counter = &causal.CounterWrite{Tally: causal.Tally{Writer: writer, Sequence: 1, Total: 1}}
		return w
	}
	old := increment()
	s.time.advance(causal.RetryWindow + time.Second)
	w := increment()
	w.Counter.Others = []causal.Write{old}
	_, _, err := s.Put(t.Context(), PutRequest{Key: testKey("hot", ""), Policy: causal.Counter, Group: 3, Write: w})
	if !errors.Is(err, ErrRequestIDTooOld) {
		t.Errorf("got %v, want ErrRequestIDTooOld", err)
	}
}
