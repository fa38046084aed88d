package restore

import (
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
)

// A restore assigns new dots and drops expired values. Neither may change the merged value.
func TestRestoredStateKeepsMergedValue(t *testing.T) {
	write := func(s causal.State, n int64, isDelete bool) causal.State {
		tally := causal.Tally{Writer: causal.RequestID{}.WithMillis(n), Sequence: 1, Total: n}
		w := causal.Write{Tombstone: isDelete, Counter: &causal.CounterWrite{Tally: tally, Reset: isDelete, ReadState: s}}
		v, _, err := causal.WriteCounter(s, causal.Actor(n), causal.HLC(n), w, 0)
		if err != nil {
			t.Fatal(err)
		}
		return causal.State{Versions: []causal.Version{v}}
	}
	base := write(causal.State{}, 1, false)
	for policy, state := range map[causal.Policy]causal.State{
		causal.Counter: causal.Merge(causal.Counter, write(base, 2, true), write(base, 3, false)),
		causal.AddWins: {Versions: []causal.Version{
			{Dot: causal.Dot{Actor: 1, HLC: 1}, Value: []byte("1")}, {Dot: causal.Dot{Actor: 2, HLC: 2}, Value: []byte("3")},
		}},
	} {
		for id := range uint64(16) {
			b := &metadata.Bucket{ID: id, Policy: policy, Restore: &peerpb.Restore{BegunHlc: 20}}
			view, err := policy.View(restoredState(Snapshot{Policy: policy}.VisibleState(state, 10), nil, 10, b), 30)
			if err != nil || string(view.Versions[0].Value) != "3" {
				t.Errorf("%s bucket %d: restored %v (%v), want 3", policy, id, view, err)
			}
		}
	}
}
