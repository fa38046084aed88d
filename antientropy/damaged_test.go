package antientropy

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/storage"
)

// A corrupt item on either replica, quarantined or not, must not block the repair of other items or
// cause the healthy copy to be deleted. A quarantined item accepts incoming writes, but sessions
// report it as different until Quarantine.Repair releases it.
func TestSessionWithCorruptItems(t *testing.T) {
	p := newReplicaPair(t)
	for i := range 200 {
		p.put(itemKey(bucketA, fmt.Sprint(i), ""), p.newState("v"), 0, 1)
	}
	var quarantined []storage.Key
	for i := range 8 {
		k, side := itemKey(bucketA, fmt.Sprint(i), ""), i%2
		if err := p.stores[side].FaultInjector().InjectCorruption(t.Context(), k); err != nil {
			t.Fatal(err)
		}
		if i < 4 {
			if ok, err := p.stores[side].Quarantine().AddCorruptRecord(t.Context(),
				storage.AppendKey(nil, k)); err != nil || !ok {
				t.Fatal(ok, err)
			}
			quarantined = append(quarantined, k)
		}
		// Add an item to the same leaf that only one side has.
		k.Sort = []byte("lacked")
		p.put(k, p.newState("w"), i/4%2)
	}
	for round := range 2 {
		report := p.sync()
		if report.Partitions != 1<<partitionBits {
			t.Errorf("round %d: %+v", round, report)
		}
	}
	for i := range 200 {
		k := itemKey(bucketA, fmt.Sprint(i), "")
		for side, s := range p.stores {
			if i < 8 && side == i%2 {
				continue
			}
			if state, err := s.Get(t.Context(), k); err != nil || len(state.Versions) != 1 {
				t.Errorf("item %d on %d: %v, %v", i, side, state, err)
			}
		}
		if k.Sort = []byte("lacked"); i < 8 {
			for side, s := range p.stores {
				if state, err := s.Get(t.Context(), k); err != nil || len(state.Versions) != 1 {
					t.Errorf("the neighbor of item %d on %d: %v, %v", i, side, state, err)
				}
			}
		}
	}
	r := New(p.opts)
	differingKeys := func() []string {
		report, err := r.Sync(t.Context(), responderID, Scope{DryRun: true})
		if err != nil {
			t.Fatal(err)
		}
		var keys []string
		for _, k := range report.Keys {
			keys = append(keys, fmt.Sprint(addressToKey(k)))
		}
		return keys
	}
	before := differingKeys()
	for i, k := range quarantined {
		if !slices.Contains(before, fmt.Sprint(k)) {
			t.Errorf("item %d does not differ", i)
		}
		s := p.stores[i%2]
		var corrupt *storage.CorruptRecordError
		if _, err := s.Get(t.Context(), k); !errors.As(err, &corrupt) {
			t.Errorf("quarantined item %d: got %v, want CorruptRecordError", i, err)
		}
		// Anti-entropy has already restored the data. Repair only readmits the item to quorums.
		if ok, err := s.Quarantine().Repair(t.Context(), storage.RepairRequest{Key: k}); err != nil || !ok {
			t.Fatal(ok, err)
		}
		if state, err := s.Get(t.Context(), k); err != nil || len(state.Versions) != 1 {
			t.Errorf("item %d was repaired to %v, %v", i, state, err)
		}
	}
	for _, k := range quarantined {
		if slices.Contains(differingKeys(), fmt.Sprint(k)) {
			t.Errorf("%q differs after it was repaired", k.Partition)
		}
	}
}

// corruptingStore simulates an item that becomes corrupt after it is listed but before it is read.
type corruptingStore struct {
	*storage.Store
	key []byte
}

func (v corruptingStore) Get(ctx context.Context, k storage.Key) (causal.State, error) {
	if string(storage.AppendKey(nil, k)) == string(v.key) {
		return causal.State{}, &storage.CorruptRecordError{Key: v.key, RecordKind: "item", Err: errors.New("torn")}
	}
	return v.Store.Get(ctx, k)
}

// The initiator skips an item that becomes corrupt after it is listed. It reads an item again only if
// both sides have changed it.
func TestCorruptAfterListing(t *testing.T) {
	p := newReplicaPair(t)
	k, other := itemKey(bucketA, "a", "1"), itemKey(bucketA, "a", "2")
	p.put(k, p.newState("v"), 0)
	p.put(k, p.newState("sibling"), 1)
	p.put(other, p.newState("v"), 0)
	p.opts.Store = corruptingStore{p.stores[0], storage.AppendKey(nil, k)}
	if report := p.sync(); report.Pushed != 1 {
		t.Errorf("%+v", report)
	}
}

// The responder skips a corrupt item, and says so.
func TestResponderReportsCorruptItem(t *testing.T) {
	p := newReplicaPair(t)
	k, other := itemKey(bucketA, "a", "1"), itemKey(bucketA, "a", "2")
	p.put(k, p.newState("v"), 1)
	p.put(other, p.newState("v"), 1)
	p.must(p.stores[1].FaultInjector().InjectCorruption(t.Context(), k))
	leaf := uint32(storage.LeafOf(k.Token))
	answer, err := Responder{Store: p.stores[1], Plan: p.plan}.CompareItems(t.Context(), &peerpb.CompareItems{
		N: 3, Partition: uint32(k.Token >> (64 - partitionBits)), FirstLeaf: leaf, LastLeaf: leaf,
	})
	if err != nil || len(answer.Items) != 1 || len(answer.Lacks) != 0 || !answer.Damaged {
		t.Errorf("%+v, %v", answer, err)
	}
}
