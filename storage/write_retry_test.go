package storage

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// replicateLWW applies a write, and returns its merge for the other replicas.
func (s *testStore) replicateLWW(t *testing.T, k Key, w causal.Write) MergeRequest {
	t.Helper()
	r, _, err := s.Put(t.Context(), PutRequest{Key: k, Policy: causal.LastWriteWins, Write: w})
	must(t, err)
	return MergeRequest{Key: k, Policy: causal.LastWriteWins, State: r.State, PredecessorHashes: r.PredecessorHashes}
}

func (s *testStore) wantLookup(t *testing.T, k Key, w causal.Write, want causal.Lookup) {
	t.Helper()
	got, err := s.Lookup(t.Context(), LookupRequest{Key: k, Policy: causal.LastWriteWins, ID: w.RequestID})
	if err != nil || got != want {
		t.Errorf("the lookup of %q returned %d, %v; want %d", w.Value, got, err, want)
	}
}

func TestLookupAfterManyLWWWrites(t *testing.T) {
	coordinator, replica, k := openWithVerifiedLeaves(t), openWithVerifiedLeaves(t), testKey("hot", "")
	applied, unsent := coordinator.newWrite("applied"), coordinator.newWrite("unsent")
	last := coordinator.replicateLWW(t, k, applied)
	for range 100 {
		replica.merge(t, last)
		coordinator.time.advance(time.Millisecond)
		replica.time.advance(time.Millisecond)
		last = coordinator.replicateLWW(t, k, coordinator.newWrite("later"))
	}
	replica.wantLookup(t, k, applied, causal.LookupApplied)
	replica.wantLookup(t, k, unsent, causal.LookupUnseen)

	must(t, replica.TransferLog().MarkComplete(t.Context()))
	replica.wantLookup(t, k, unsent, causal.LookupInconclusive)

	returned := openTestStore(t, vfs.NewMem())
	returned.merge(t, last)
	returned.wantLookup(t, k, applied, causal.LookupInconclusive)
}

func TestReplicaLearnsEveryIDOfAGroup(t *testing.T) {
	coordinator, replica, k := openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem()), testKey("hot", "")
	puts := make([]PutRequest, 100)
	for i := range puts {
		coordinator.time.advance(time.Millisecond)
		puts[i] = PutRequest{Key: k, Policy: causal.LastWriteWins, Write: coordinator.newWrite("v")}
	}
	for range 64 { // these overtake the group, and fill the history with newer IDs
		coordinator.time.advance(time.Millisecond)
		replica.merge(t, coordinator.replicateLWW(t, k, coordinator.newWrite("newer")))
	}
	results, _, err := coordinator.PutBatch(t.Context(), puts)
	must(t, err)
	replica.merge(t, MergeRequest{Key: k, Policy: causal.LastWriteWins, State: coordinator.get(t, k)})
	for i, r := range results {
		if r.Written != (i < MaxChainedPuts) {
			t.Errorf("put %d: written is %t", i, r.Written)
		} else if r.Written {
			replica.wantLookup(t, k, puts[i].Write, causal.LookupApplied)
		}
	}
}

// A write loses on the only replica that has it. Once its retry is acknowledged, the others must know it too.
func TestAcknowledgedLWWLoserIsKnownToQuorum(t *testing.T) {
	a, b, k := openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem()), testKey("k", "")
	loser := a.newWrite("loser")
	a.replicateLWW(t, k, loser)
	b.time.advance(time.Millisecond)
	a.merge(t, b.replicateLWW(t, k, b.newWrite("winner")))
	b.merge(t, a.replicateLWW(t, k, loser))
	wantValues(t, b.get(t, k), "winner")
	b.wantLookup(t, k, loser, causal.LookupApplied)
	if got, want := a.get(t, k).Context(), b.get(t, k).Context(); !got.Equal(want) {
		t.Errorf("the coordinator stores the history %v, but its replica stores %v", got, want)
	}
}
