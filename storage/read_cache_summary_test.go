package storage

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

func (s *testStore) newSet(value string) causal.Write {
	w := s.newWrite(value)
	w.Basis, w.Proof.Promise = causal.StoredState, causal.OwnPromise
	return w
}

func (s *testStore) cachedEntry(k Key) *cacheEntry {
	return new(s.engine.cache.peek(stripeIndex(k.Token), AppendKey(nil, k)).cacheEntry)
}

// newOverwrittenStore returns a store whose item cache is too small for the values of the given items.
func newOverwrittenStore(t *testing.T) (s *testStore, keys []Key, value string) {
	s, value = openTestStore(t, vfs.NewMem(), withItemCache(stripeCount*8<<10)), strings.Repeat("v", 1500)
	for i := range 7 * stripeCount {
		keys = append(keys, testKey(fmt.Sprint("p", i), ""))
		keys[i].Token = uint64(i) << 48 // seven items for each shard
		s.put(t, keys[i], s.newSet(value))
	}
	return s, keys, value
}

func TestCachedSummaries(t *testing.T) {
	s, keys, value := newOverwrittenStore(t)
	misses := s.engine.cache.misses.Load()
	for _, k := range keys {
		s.put(t, k, s.newSet(value))
	}
	if got := s.engine.cache.misses.Load() - misses; got != 0 {
		t.Errorf("%d of %d overwrites have read their item", got, len(keys))
	}
	var summarized []Key
	for _, k := range keys {
		if s.cachedEntry(k).hasSummary() {
			summarized = append(summarized, k)
		}
	}
	if s.checkCache(t); len(summarized) < len(keys)/2 {
		t.Fatalf("only %d of %d items are summarized", len(summarized), len(keys))
	}
	if size, cached := s.CachedRecordSize(summarized[0]); !cached || size < len(value) {
		t.Errorf("the cached size is %d, %t; want it to include the %d bytes of the value", size, cached, len(value))
	}

	t.Run("a sibling keeps the old value", func(t *testing.T) {
		put, merged := summarized[0], summarized[len(summarized)/2]
		w := s.newWrite("new")
		w.Context = s.remoteState(t, "").Context()
		wantValues(t, s.put(t, put, w).State, value+",new")
		remote := s.remoteState(t, "new")
		s.merge(t, MergeRequest{Key: merged, State: remote, NewWriteTimestamp: remote.Versions[0].Dot.HLC})
		wantValues(t, s.get(t, merged), value+",new")
	})
	t.Run("a reader gets the next value cached", func(t *testing.T) {
		k := summarized[len(summarized)-1]
		wantValues(t, s.get(t, k), value)
		if s.put(t, k, s.newSet(value)); !s.cachedEntry(k).hasRecord() {
			t.Error("the overwrite has dropped a value that is being read")
		}
	})
	s.checkCache(t)
}

func TestBatchOfSets(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("hot", "")
	for range 200 {
		s.put(t, k, s.newSet("old"))
	}
	var puts []PutRequest
	for i := range MaxChainedPuts {
		puts = append(puts, PutRequest{Key: k, Write: s.newSet(fmt.Sprint(i))})
	}
	results, _, err := s.PutBatch(t.Context(), puts)
	must(t, err)
	stored := s.get(t, k)
	wantValues(t, stored, fmt.Sprint(len(puts)-1))
	for i, r := range results {
		if _, known := stored.FindRequest(puts[i].Write.RequestID); !known || !r.Written || r.State.Digest() != stored.Digest() {
			t.Errorf("set %d: known %t, result %+v; want it written, and replicated with the last", i, known, r)
		}
	}
}
