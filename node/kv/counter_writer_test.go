package kv

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
)

// counterWithWriters returns a counter to which each of n writers has added 1.
func counterWithWriters(n int64) causal.State {
	value := binary.AppendUvarint([]byte{1}, uint64(n))
	for ms := range n {
		id := causal.RequestID{}.WithMillis(ms + 1)
		value = append(append(value, id[:]...), 1, 2)
	}
	return causal.State{Versions: []causal.Version{{Dot: causal.Dot{Actor: 1, HLC: 1}, Value: append(value, 0, 0, 0)}}}
}

// While an owner is down, no writer is folded. Clients fill the counter at once, and then two nodes
// receive an increment every ten seconds for three days.
func TestThreeDaysOfWriters(t *testing.T) {
	const clients int64 = 5120
	counter := counterWithWriters(clients)
	store := func(w causal.CounterWrite) error {
		v, _, err := causal.WriteCounter(counter, 1, counter.MaxHLC()+1, causal.Write{Counter: &w}, 0)
		if err == nil {
			counter = causal.State{Versions: []causal.Version{v}}
		}
		return err
	}
	late := causal.Tally{Writer: causal.RequestID{}.WithMillis(clients + 1), Sequence: 1}
	if err := store(causal.CounterWrite{Tally: late, LongLived: true}); !errors.Is(err, causal.ErrTooManyWriters) {
		t.Fatalf("another client got %v, want a full counter", err)
	}

	const nodes = 2
	want := clients
	for node := range byte(nodes) {
		var writer counterWriter
		lastTallies := map[causal.RequestID]causal.Tally{} // each supersedes its writer's earlier ones
		for at := time.Duration(0); at < 72*time.Hour; at += 10 * time.Second {
			tally := writer.nextTally(causal.RequestID{15: node + 1}.WithMillis(at.Milliseconds()), 1)
			writer.recordOutcome(tally, nil)
			lastTallies[tally.Writer] = tally
			want++
		}
		for _, tally := range lastTallies {
			if err := store(causal.CounterWrite{Tally: tally, LongLived: true, NodeWriter: true}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got, err := causal.CounterValue(counter); err != nil || got.Int64() != want {
		t.Errorf("the counter is %v (%v), want %d", got, err, want)
	}
	perNode := (int64(counter.Versions[0].CounterWriters()) - clients) / nodes
	if fit := (causal.MaxCounterWritersForNodes - clients) / perNode; fit < 32 {
		t.Errorf("each node used %d writers, so the counter lasts three days for %d nodes, want 32", perNode, fit)
	}
}
