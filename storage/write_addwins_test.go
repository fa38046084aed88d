package storage

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

var elementKey = testKey("set", "element")

// writeElement coordinates a write to elementKey, and replicates it to the given stores.
func (s *testStore) writeElement(t *testing.T, w causal.Write, replicas ...*testStore) PutResult {
	t.Helper()
	s.time.advance(time.Millisecond)
	result, _, err := s.Put(t.Context(), PutRequest{Key: elementKey, Policy: causal.AddWins, Write: w})
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range replicas {
		r.time.ms.Store(s.time.ms.Load())
		r.merge(t, MergeRequest{Key: elementKey, Policy: causal.AddWins, State: result.State})
	}
	return result
}

func (s *testStore) newRemove(seen causal.State) causal.Write {
	return causal.Write{RequestID: s.newWrite("").RequestID, Tombstone: true, Context: seen.BoundedContext()}
}

func openElementReplica(t *testing.T) *testStore {
	return openTestStore(t, vfs.NewMem(), func(o *Options) {
		o.MaxSiblings = 5
		o.MaxStateBytes = 100 << 10
	})
}

func TestElementAcceptsConcurrentPuts(t *testing.T) {
	for _, padding := range []int{0, 40 << 10} { // reaches the sibling limit, or the size limit
		s := openElementReplica(t)
		seen := s.writeElement(t, s.newWrite("first")).State
		for i := range 20 {
			w := s.newWrite(fmt.Sprint(i, strings.Repeat(" ", padding)))
			w.Context = seen.Context()
			state := s.writeElement(t, w).State
			if err := s.CheckLimits(causal.State{}, state); err != nil {
				t.Fatal(err)
			}
			view, _ := causal.AddWins.View(state, 0)
			wantValues(t, view, string(w.Value))
		}
	}
}

func TestElementAcceptsConcurrentRemoves(t *testing.T) {
	s := openElementReplica(t)
	seen := s.writeElement(t, s.newWrite("seen")).State
	for range 5 {
		s.writeElement(t, s.newRemove(seen))
	}
	unseen := s.writeElement(t, s.newWrite("unseen")).Version
	for range 20 {
		state := s.writeElement(t, s.newRemove(seen)).State
		if len(state.Versions) > 5 || !state.Has(unseen.Dot) {
			t.Fatalf("got %v, want at most 5 versions, including the add that no remove has seen", state)
		}
	}
}

func TestHotElementAcceptsLateWrites(t *testing.T) {
	coordinator := openElementReplica(t)
	replica := openElementReplica(t)
	retried := coordinator.newWrite("retried")
	delayed := coordinator.newWrite("delayed")
	coordinator.writeElement(t, retried, replica)
	for range 200 {
		coordinator.writeElement(t, coordinator.newWrite("hot"), replica)
	}
	absent := openElementReplica(t)
	coordinator.writeElement(t, coordinator.newRemove(coordinator.get(t, elementKey)), replica, absent)

	for _, s := range []*testStore{coordinator, replica} {
		if s.writeElement(t, retried).State.Live() {
			t.Error("a retry brought the element back on a node that had received the first attempt")
		}
	}
	if !replica.writeElement(t, delayed).State.Live() {
		t.Error("a delayed first attempt was dropped")
	}
	// This is the documented limit: the node cannot tell this retry from a first attempt.
	if !absent.writeElement(t, retried).State.Live() {
		t.Error("a node dropped a write that it had never received")
	}
}

// An attempt of an add is stranded on one node while its retry succeeds and is removed. The test
// pins the numbers in docs/develop/data-types.md.
func TestStrandedAddStaysRemovedWithin64Writes(t *testing.T) {
	for laterWrites, returns := range map[int]bool{63: false, 128: true} {
		s := openElementReplica(t)
		add := s.newWrite("add")
		stranded := openElementReplica(t).writeElement(t, add).State
		s.writeElement(t, add)
		for range laterWrites - 1 {
			s.writeElement(t, s.newWrite("again"))
		}
		removed := s.writeElement(t, s.newRemove(s.get(t, elementKey))).State
		if got := causal.Merge(causal.AddWins, removed, stranded).Live(); got != returns {
			t.Errorf("after %d writes, the element returned: %t, want %t", laterWrites, got, returns)
		}
	}
}
