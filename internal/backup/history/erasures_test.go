package history

import (
	"testing"

	"github.com/starling-db/starling/causal"
)

// A writer sends its whole total with each increment. If the coordinator has missed the counter's delete, only the
// erased version of that delete cancels the old total.
func TestErasedCounterStillCancelsOldTotals(t *testing.T) {
	write := func(s causal.State, ms int64, w causal.Write) causal.State {
		v, _, err := causal.WriteCounter(s, causal.Actor(ms), causal.NewHLC(ms, 0), w, 0)
		if err != nil {
			t.Fatal(err)
		}
		return causal.State{Versions: []causal.Version{v}}
	}
	tally := func(writer byte, sequence uint64, total int64) causal.Tally {
		return causal.Tally{Writer: causal.RequestID{3: writer, 6: 0x70, 8: 0x80}, Sequence: sequence, Total: total}
	}
	old := write(causal.State{}, 1000, causal.Write{Counter: &causal.CounterWrite{Tally: tally(1, 1, 7777)}})
	deleted := write(old, 2000, causal.Write{Tombstone: true, Counter: &causal.CounterWrite{Tally: tally(2, 1, 0), Reset: true, ReadState: old}})
	later := write(causal.State{}, 4000, causal.Write{Counter: &causal.CounterWrite{Tally: tally(1, 2, 7779)}})
	merged := causal.State{Versions: []causal.Version{deleted.Versions[0], later.Versions[0]}}

	cutoff := causal.NewHLC(3000, 0)
	for _, s := range []causal.State{eraseState(merged, cutoff), EraseForFeed(merged, cutoff)} {
		if total, err := causal.CounterValue(s); err != nil || total.Int64() != 2 {
			t.Errorf("the total is %v, want 2: %v", total, err)
		}
	}
	if s := eraseState(old, cutoff); len(s.Versions) > 0 {
		t.Errorf("the erased total is still there: %+v", s)
	}
}
