package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// openWithVerifiedLeaves opens an uncached store whose Merkle leaves are verified.
func openWithVerifiedLeaves(t *testing.T) *testStore {
	t.Helper()
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	_, err := s.MerkleTrees().Recount(t.Context(), LeafRange{WholeStore: true}, noDelay)
	must(t, err)
	return s
}

// coordinatePut writes a value, and returns the merge that replicates the write.
func (s *testStore) coordinatePut(t *testing.T, k Key, policy causal.Policy, value string) MergeRequest {
	t.Helper()
	r, _, err := s.Put(t.Context(), PutRequest{Key: k, Policy: policy, Write: s.newWrite(value)})
	must(t, err)
	return MergeRequest{
		Key: k, Policy: policy, State: r.State, NewWriteTimestamp: r.Version.Dot.HLC,
		PredecessorHashes: r.PredecessorHashes,
	}
}

// A replica can skip reading the record that a merge overwrites if the coordinator's
// PredecessorHashes show that both nodes had the same Merkle leaf. To detect a read, the test
// corrupts the replica's old record.
func TestPredecessorAvoidsRecordRead(t *testing.T) {
	k := keyInSameLeaf("p", 0)
	for _, c := range []struct {
		name     string
		policy   causal.Policy
		prepare  func(t *testing.T, coordinator, replica *testStore)
		wantRead bool
	}{
		{"equal leaves", causal.LastWriteWins, func(*testing.T, *testStore, *testStore) {}, false},
		{"siblings", causal.Siblings, func(*testing.T, *testStore, *testStore) {}, true},
		{"another item differs", causal.LastWriteWins, func(t *testing.T, _, r *testStore) {
			r.put(t, keyInSameLeaf("p", 1), r.newWrite("v"))
		}, true},
		{"the replica has a hint", causal.LastWriteWins, func(t *testing.T, _, r *testStore) {
			r.put(t, bucketKey(8, "hinted", ""), r.newWrite("v"), testNodeID(1))
		}, true},
		{"the replica's leaves are unverified", causal.LastWriteWins, func(_ *testing.T, _, r *testStore) {
			r.trees.needsRecount.Store(true)
		}, true},
		{"the coordinator's leaves are unverified", causal.LastWriteWins, func(_ *testing.T, c, _ *testStore) {
			c.trees.needsRecount.Store(true)
		}, true},
		{"the coordinator has found corruption", causal.LastWriteWins, func(t *testing.T, c, _ *testStore) {
			other := bucketKey(8, "corrupt", "")
			c.put(t, other, c.newWrite("v"))
			must(t, c.FaultInjector().InjectCorruption(t.Context(), other))
			c.wantCorruptRecordErrors(t, other)
		}, true},
		{"the coordinator has lost the item", causal.LastWriteWins, func(t *testing.T, c, _ *testStore) {
			must(t, c.FaultInjector().InjectLoss(t.Context(), k, true))
		}, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			coordinator, replica := openWithVerifiedLeaves(t), openWithVerifiedLeaves(t)
			replica.merge(t, coordinator.coordinatePut(t, k, c.policy, "old"))
			must(t, replica.FaultInjector().InjectCorruption(t.Context(), k))
			c.prepare(t, coordinator, replica)
			err := replica.Merge(t.Context(), []MergeRequest{coordinator.coordinatePut(t, k, c.policy, "new")})[0]
			if read := errors.As(err, new(*CorruptRecordError)); read != c.wantRead {
				t.Fatalf("got error %v; want a read of the old record: %t", err, c.wantRead)
			}
			if !c.wantRead {
				wantValues(t, replica.get(t, k), "new")
				replica.checkMerkleLeaves(t)
			}
		})
	}
}

// MergeRequest.PredecessorHashes is only an optimization: a replica that uses it must match one that does
// not receive it. Two coordinators write to items of one Merkle leaf, and their messages are
// delayed, repeated and batched.
func TestPredecessorsDoNotChangeResults(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	coordinators := []*testStore{openWithVerifiedLeaves(t), openWithVerifiedLeaves(t)}
	replica, oracle := openWithVerifiedLeaves(t), openWithVerifiedLeaves(t)
	var sent, pending []MergeRequest
	inferred := 0
	for step := range 2000 {
		for _, c := range coordinators {
			c.time.advance(450 * time.Millisecond) // the writes of a hot item have no predecessors
		}
		k := keyInSameLeaf("p", rng.IntN(3))
		m := coordinators[rng.IntN(2)].coordinatePut(t, k, causal.LastWriteWins, fmt.Sprint(step))
		sent, pending = append(sent, m), append(pending, m)
		if rng.IntN(3) == 0 {
			continue
		}
		if rng.IntN(4) == 0 {
			pending = append(pending, sent[max(0, len(sent)-1-rng.IntN(5))])
		}
		rng.Shuffle(len(pending), func(i, j int) { pending[i], pending[j] = pending[j], pending[i] })
		if len(pending) == 1 && replica.inferItemWithoutRead(&pending[0], new(itemUpdate)) != nil {
			inferred++
		}
		for _, s := range append(coordinators, replica) {
			must(t, errors.Join(s.Merge(t.Context(), pending)...))
		}
		for _, m := range pending {
			m.PredecessorHashes = nil
			oracle.merge(t, m)
		}
		for _, m := range pending {
			wantValues(t, replica.get(t, m.Key), joinedValues(oracle.get(t, m.Key)))
			wantValues(t, coordinators[0].get(t, m.Key), joinedValues(replica.get(t, m.Key)))
		}
		pending = nil
	}
	replica.checkMerkleLeaves(t)
	if inferred < 100 {
		t.Errorf("only %d merges could use their predecessor", inferred)
	}
}

// Overwrites that a replica does not read must not evict the records that it serves.
func TestBlindOverwritesKeepReadRecordsCached(t *testing.T) {
	const shardBytes, numItems = 16 << 10, 30
	coordinator, replica := openWithVerifiedLeaves(t), openTestStore(t, vfs.NewMem(), withItemCache(shardBytes*stripeCount))
	_, err := replica.MerkleTrees().Recount(t.Context(), LeafRange{WholeStore: true}, noDelay)
	must(t, err)
	overwriteAll := func(letter string) string {
		value := strings.Repeat(letter, 1000)
		for i := range numItems {
			replica.merge(t, coordinator.coordinatePut(t, keyInSameLeaf("p", i), causal.LastWriteWins, value))
		}
		return value
	}
	served := keyInSameLeaf("p", 0)
	for round, letter := range []string{"a", "b", "c", "d"} {
		before := replica.engine.cache.misses.Load()
		want := overwriteAll(letter)
		wantValues(t, replica.get(t, served), want)
		if misses := replica.engine.cache.misses.Load() - before; round > 1 && misses != 0 {
			t.Errorf("round %d had %d cache misses, want none", round, misses)
		}
	}
	want := overwriteAll("e")
	for i := range numItems {
		wantValues(t, replica.get(t, keyInSameLeaf("p", i)), want)
	}
}
