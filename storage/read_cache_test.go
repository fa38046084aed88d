package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

func withItemCache(n int64) func(*Options) { return func(o *Options) { o.ItemCacheBytes = n } }

// checkCache verifies the cache's accounting, compares its entries with the database, and returns
// the number of entries. No write may be in flight.
func (s *testStore) checkCache(t testing.TB) (cached int) {
	t.Helper()
	var size int64
	for i := range s.engine.cache.shards {
		sh := &s.engine.cache.shards[i]
		if sh.seqlock%2 != 0 {
			t.Errorf("shard %d: seqlock %d is odd with no write in flight", i, sh.seqlock)
		}
		cached += sh.count
		size += sh.bytes
		counted, taken, free := int64(0), 0, 0
		for at := sh.freeHead; at != 0; at = sh.slots[at].next {
			free++
		}
		for at := range sh.slots {
			k := sh.slots[at].cacheEntry
			if k.keyAndRecord == nil {
				continue
			}
			counted += k.size()
			taken++
			if sh.find(sh.slots[at].hash, k.key()) != int32(at) {
				t.Errorf("key %x is not found", k.key())
			}
			value, err := s.engine.read(k.key())
			must(t, err)
			if k.hasRecord() && !bytes.Equal(value, k.value()) {
				t.Errorf("key %x: the %d cached bytes differ from the database", k.key(), len(k.value()))
			}
			if r, _ := decodeRecord(k.key(), value); k.hasSummary() && !bytes.Equal(newSummaryEntry(k.key(), &r, k.digest).keyAndRecord, k.keyAndRecord) {
				t.Errorf("key %x: the cached summary differs from the database", k.key())
			}
			if r, err := decodeRecord(k.key(), value); err != nil || r.state.Digest() != k.digest {
				t.Errorf("key %x: digest %v kept, record %+v, %v", k.key(), k.digest, r, err)
			}
		}
		if taken != sh.count || taken+free+1 != len(sh.slots) {
			t.Errorf("shard %d: %d slots are taken, %d counted, %d free, of %d", i, taken, sh.count, free,
				len(sh.slots))
		}
		if counted != sh.bytes || counted > s.engine.cache.shardCapacityBytes {
			t.Errorf("shard %d: %d bytes stored, %d accounted, %d allowed", i, counted, sh.bytes,
				s.engine.cache.shardCapacityBytes)
		}
	}
	if have := s.engine.cache.bytes.Load(); have != size {
		t.Errorf("%d bytes accounted, %d stored", have, size)
	}
	return cached
}

// Items that were read or written by any path are served from the cache, but only while they are
// current.
func TestCacheMatchesDatabase(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	k := testKey("p", "a")
	s.put(t, k, s.newWrite("one"))
	before := s.engine.cache.hits.Load()
	wantValues(t, s.get(t, k), "one")
	if s.engine.cache.hits.Load() == before {
		t.Error("reading the last write missed the cache")
	}
	s.overwrite(t, k, "two")
	wantValues(t, s.get(t, k), "two")
	s.merge(t, MergeRequest{Key: k, State: s.remoteState(t, "three"), FallbackFor: testNodeID(1), Sync: true})
	wantValues(t, s.get(t, k), "two,three")
	if d, _, _, err := s.StartGetDigest(k, register.Standing{}); err != nil || d != s.get(t, k).Digest() {
		t.Errorf("digest %v, %v", d, err)
	}
	hints := s.hints(t, testNodeID(1))
	if deleted, err := s.AckHint(context.Background(), hints[0], s.get(t, k).Digest(), true); err != nil ||
		!deleted {
		t.Fatalf("AckHint = %v, %v", deleted, err)
	}
	wantValues(t, s.get(t, k), "")
	s.put(t, k, s.newWrite("four"))
	s.checkCache(t)
	must(t, s.DropBucket(context.Background(), k.Bucket))
	wantValues(t, s.get(t, k), "")
	if cached := s.checkCache(t); cached != 0 {
		t.Errorf("%d items of a bucket that was dropped", cached)
	}
}

func TestCacheOff(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	s.put(t, testKey("p", "a"), s.newWrite("one"))
	wantValues(t, s.get(t, testKey("p", "a")), "one")
	s.overwrite(t, testKey("p", "a"), "two")
	wantValues(t, s.get(t, testKey("p", "a")), "two")
	must(t, s.DropBucket(context.Background(), 7))
	wantValues(t, s.get(t, testKey("p", "a")), "")
	if m := s.Metrics(); m.ItemCacheBytes != 0 {
		t.Errorf("%+v", m)
	}
}

// A digest read caches only the digest, and a later full read still returns the item.
func TestDigestReadCachesOnlyDigest(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	k := testKey("p", "a")
	s.put(t, k, causal.Write{Value: make([]byte, 1000)})
	stripe, dbKey := stripeIndex(k.Token), AppendKey(nil, k)
	s.engine.cache.remove(&s.engine.cache.shards[stripe], dbKey)
	digest, _, _, err := s.StartGetDigest(k, register.Standing{})
	must(t, err)
	if n := s.engine.cache.bytes.Load(); n > int64(len(dbKey))+cacheEntryOverhead {
		t.Errorf("%d bytes for a digest", n)
	}
	if _, got, _, ok := s.GetCached(k, true); !ok || got != digest {
		t.Errorf("digest %v, %v, not %v", got, ok, digest)
	}
	if state, _, _, ok := s.GetCached(k, false); ok {
		t.Errorf("a digest-only entry returned state %+v", state)
	}
	if state := s.get(t, k); len(state.Versions) != 1 || len(state.Versions[0].Value) != 1000 ||
		state.Digest() != digest {
		t.Errorf("%+v", state)
	}
	s.engine.cache.put(stripe, s.engine.cache.shards[stripe].seqlock, newCacheEntry(dbKey, nil, digest)) // a late insert by an earlier digest read
	if _, _, _, ok := s.GetCached(k, false); !ok {
		t.Error("a digest-only entry replaced the full record")
	}
	s.checkCache(t)
}

// The cache stays within its byte limit and does not admit oversized items.
func TestCacheBound(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(2<<20))
	for i := range 4000 {
		s.put(t, testKey(fmt.Sprint(i), ""), causal.Write{Value: make([]byte, i%1200)})
		if i%500 == 0 {
			s.checkCache(t)
		}
	}
	if cached := s.checkCache(t); cached < 500 {
		t.Errorf("only %d items are cached", cached)
	}
	big := testKey("big", "")
	s.put(t, big, causal.Write{Value: make([]byte, 4<<10)})
	s.get(t, big)
	if _, _, found := s.engine.cache.get(stripeIndex(big.Token), AppendKey(nil, big), true); found {
		t.Error("an oversized item was cached")
	}
}

// A reader never sees a state older than an earlier write or read, even when writers, readers and
// evictions contend for a few slots.
func TestCacheWithConcurrentWriters(t *testing.T) {
	const items, rounds = 12, 400
	// The items share a partition key and therefore a shard, which can hold only some of them.
	s := openTestStore(t, vfs.NewMem(), withItemCache(stripeCount*4096))
	var minVisible [items]atomic.Uint64
	keys := make([]Key, items)
	for i := range keys {
		keys[i] = testKey("p", fmt.Sprint(i))
	}
	newest := func(state causal.State) uint64 {
		if len(state.Versions) == 0 {
			return 0
		}
		return binary.BigEndian.Uint64(state.Versions[0].Value)
	}
	var writers, readers sync.WaitGroup
	var stop atomic.Bool
	for w := range 2 {
		writers.Go(func() {
			r := rand.New(rand.NewPCG(1, uint64(w)))
			for n := range rounds {
				i := r.IntN(items/2)*2 + w // the writers use disjoint items
				v := uint64(n + 1)
				value := binary.BigEndian.AppendUint64(nil, v)
				_, c, err := s.Put(context.Background(), PutRequest{Key: keys[i], Policy: causal.LastWriteWins,
					Write: causal.Write{Value: value}, Sync: n%50 == 0})
				if err == nil {
					err = c.Wait(context.Background())
				}
				if err != nil {
					t.Errorf("put: %v", err)
					return
				}
				minVisible[i].Store(v)
			}
		})
	}
	for range 4 {
		readers.Go(func() {
			for n := 0; !stop.Load(); n++ {
				i := n % items
				before := minVisible[i].Load()
				state, _, _, err := s.StartGet(keys[i], 0, register.Standing{})
				if got := newest(state); err != nil || got < before {
					t.Errorf("item %d: read %d after %d was visible: %v", i, got, before, err)
					return
				}
				for { // later reads must be at least as new as this one
					now := minVisible[i].Load()
					if now >= newest(state) || minVisible[i].CompareAndSwap(now, newest(state)) {
						break
					}
				}
				if _, _, _, err := s.StartGetDigest(keys[i], register.Standing{}); err != nil {
					t.Errorf("digest: %v", err)
					return
				}
			}
		})
	}
	writers.Wait()
	stop.Store(true)
	readers.Wait()
	s.checkCache(t)
	if s.engine.cache.hits.Load() == 0 || s.engine.cache.misses.Load() == 0 {
		t.Errorf("%d hits, %d misses, want some of each", s.engine.cache.hits.Load(),
			s.engine.cache.misses.Load())
	}
}

// A read that races with a write does not put the stale record into the cache.
func TestCacheRejectsStaleFill(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	k := testKey("p", "a")
	s.put(t, k, s.newWrite("old"))
	stripe, dbKey := stripeIndex(k.Token), AppendKey(nil, k)
	s.engine.cache.remove(&s.engine.cache.shards[stripe], dbKey)
	_, _, _, err := s.engine.cache.load(stripe, dbKey, func(key []byte) ([]byte, error) {
		old, err := s.engine.read(key)
		s.put(t, k, s.newWrite("new"))
		return old, err
	})
	must(t, err)
	if n := len(s.get(t, k).Versions); n != 2 {
		t.Errorf("%d versions, not both", n)
	}
	s.checkCache(t)
	if _, _, found, err := s.engine.cache.load(stripe, dbKey, nil); err != nil || !found {
		t.Error(err)
	}
}

// A read does not populate the cache while a write has been started but not yet published to the
// cache.
func TestCacheNotFilledDuringWrite(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	k := testKey("p", "a")
	stripe, dbKey := stripeIndex(k.Token), AppendKey(nil, k)
	cached := func() bool {
		_, _, found := s.engine.cache.get(stripe, dbKey, true)
		return found
	}
	s.put(t, k, s.newWrite("old"))
	b := s.engine.newBatch()
	b.recordChanges = append(b.recordChanges, recordChange{stripe: stripe,
		cacheEntry: newCacheEntry(dbKey, []byte("whatever"), causal.Digest{})})
	errInjected := errors.New("no")
	err := s.engine.applyAndPublish(b, func() error {
		if cached() {
			t.Error("the item stayed cached during the write")
		}
		wantValues(t, s.get(t, k), "old")
		if cached() {
			t.Error("a read filled the cache during the write")
		}
		return errInjected
	})
	if !errors.Is(err, errInjected) || cached() {
		t.Errorf("%v; cached after a failed write: %v", err, cached())
	}
	must(t, b.Close())
	s.checkCache(t)
}

// Eviction keeps recently used entries and removes unused ones.
func TestCacheKeepsRecentlyUsed(t *testing.T) {
	c := newCache(stripeCount * 8 * (cacheEntryOverhead + 1))
	for i := range 100 {
		c.put(0, 0, newCacheEntry([]byte{byte(i)}, nil, causal.Digest{}))
		if _, _, found := c.get(0, []byte{0}, true); !found {
			t.Fatalf("the most frequently used entry was evicted after %d inserts", i)
		}
	}
	for i := range 100 {
		if _, _, found := c.get(0, []byte{byte(i)}, true); found != (i == 0 || i >= 93) {
			t.Errorf("entry %d cached: %v", i, found)
		}
	}
	if n := len(c.shards[0].slots); n > 10 {
		t.Errorf("%d slots for 8 entries: free slots are not reused", n)
	}
}

// Eviction drops an item's record before its digest, and drops recently read items last.
func TestCacheEviction(t *testing.T) {
	const value = 2 * cacheEntryOverhead
	c := newCache(stripeCount * 8 * (cacheEntryOverhead + 1 + value))
	has := func(i int, digestOnly bool) bool {
		_, _, found := c.get(0, []byte{byte(i)}, digestOnly)
		return found
	}
	put := func(i int) { c.put(0, 0, newCacheEntry([]byte{byte(i)}, make([]byte, value), causal.Digest{byte(i)})) }
	for i := range 8 {
		put(i)
	}
	has(1, false)
	put(8) // triggers eviction
	if !has(1, false) || !has(8, false) {
		t.Error("a recently read or inserted item was evicted")
	}
	items, digests := 0, 0
	for i := range 9 {
		if k, _, found := c.get(0, []byte{byte(i)}, true); found && k.digest == (causal.Digest{byte(i)}) {
			digests++
		}
		if has(i, false) {
			items++
		}
	}
	if digests != 9 || items == 9 || items < 6 {
		t.Errorf("%d items and %d digests, want fewer than 9 items and all digests", items, digests)
	}
	if c.bytes.Load() != c.shards[0].bytes || c.shards[0].bytes > c.shardCapacityBytes {
		t.Errorf("%d bytes counted, %d in the shard, %d allowed", c.bytes.Load(), c.shards[0].bytes,
			c.shardCapacityBytes)
	}
}

// A small item is evicted entirely, because its digest would take as much space as its record.
func TestCacheDropsSmallItems(t *testing.T) {
	const value = 16
	c := newCache(stripeCount * 8 * (cacheEntryOverhead + 1 + value))
	for i := range 100 {
		c.put(0, 0, newCacheEntry([]byte{byte(i)}, make([]byte, value), causal.Digest{}))
	}
	sh := &c.shards[0]
	for i := range sh.slots {
		if s := &sh.slots[i]; s.keyAndRecord != nil && !s.hasRecord() {
			t.Errorf("only the digest of %x is kept", s.key())
		}
	}
	if sh.count != 8 {
		t.Errorf("%d items are cached, want 8", sh.count)
	}
}

// Keys with colliding hashes keep separate entries.
func TestCacheCollision(t *testing.T) {
	c := newCache(8 << 20)
	sh := &c.shards[0]
	c.put(0, 0, newCacheEntry([]byte("a"), []byte("of a"), causal.Digest{1}))
	hash := maphash.Bytes(c.seed, []byte("b"))
	*sh.chainHead(maphash.Bytes(c.seed, []byte("a"))), *sh.chainHead(hash) = 0, 1 // simulate a hash collision
	sh.slots[1].hash = hash
	if k, _, found := c.get(0, []byte("b"), false); found {
		t.Fatalf("lookup of b returned %q", k.value())
	}
	c.put(0, 0, newCacheEntry([]byte("b"), []byte("of b"), causal.Digest{2}))
	k, _, found := c.get(0, []byte("b"), false)
	if !found || string(k.value()) != "of b" || sh.count != 2 || sh.find(hash, []byte("a")) != 1 {
		t.Errorf("b: %v %q, %d entries", found, k.value(), sh.count)
	}
	c.remove(sh, []byte("b"))
	if sh.find(hash, []byte("a")) != 1 || sh.find(hash, []byte("b")) != 0 || sh.bytes != sh.slots[1].size() {
		t.Errorf("%d entries with %d bytes when b is gone", sh.count, sh.bytes)
	}
}

// A crowded shard admits a small new item only on its second access, but a larger item immediately.
func TestCacheAdmitsFewNewSmallItems(t *testing.T) {
	const capacity = 4
	s := openTestStore(t, vfs.NewMem(), withItemCache(stripeCount*capacity*minCapacityPerSmallEntry))
	want := func(k Key, cached bool) {
		t.Helper()
		if _, _, _, got := s.GetCached(k, false); got != cached {
			t.Errorf("item %s is cached: %t, want %t", k.Sort, got, cached)
		}
	}
	for i := range capacity + 1 { // items with the same partition key share a shard
		k := testKey("p", fmt.Sprint(i))
		s.put(t, k, s.newWrite("sixteen bytes..."))
		want(k, i < capacity)
	}
	put, merged, large := testKey("p", fmt.Sprint(capacity)), testKey("p", "merged"), testKey("p", "large")
	s.merge(t, MergeRequest{Key: merged, State: s.remoteState(t, "sixteen bytes..."), Sync: true})
	want(merged, false)
	s.put(t, large, causal.Write{Value: make([]byte, 200)})
	want(large, true)
	s.get(t, put)
	want(put, true)
	s.merge(t, MergeRequest{Key: merged, State: s.remoteState(t, "again"), Sync: true})
	want(merged, true)
	s.checkCache(t)
}

// A background merge does not cache a new item, but keeps an already cached item up to date.
func TestBackgroundMergeIsNotCached(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(8<<20))
	popular := MergeRequest{Key: testKey("p", "popular"), State: s.remoteState(t, "one"), Sync: true}
	s.merge(t, popular)
	popular.State, popular.Background = s.remoteState(t, "two"), true
	merges := []MergeRequest{popular}
	for i := range 2 * minItemsForIterator {
		merges = append(merges, MergeRequest{Key: testKey("p", fmt.Sprint(i)), State: s.remoteState(t, "moved"),
			Background: true,
			Sync:       true})
	}
	if err := errors.Join(s.Merge(t.Context(), merges)...); err != nil {
		t.Fatal(err)
	}
	if cached := s.checkCache(t); cached != 1 {
		t.Errorf("%d items are cached", cached)
	}
	s.checkMerkleLeaves(t)
	if n := len(s.get(t, popular.Key).Versions); n != 2 {
		t.Errorf("%d versions, want both", n)
	}
	wantValues(t, s.get(t, merges[1].Key), "moved")
	if cached := s.checkCache(t); cached != 2 {
		t.Errorf("%d items are cached after reading a background-merged item, want 2", cached)
	}
}

// Memtables do not reduce the block cache's capacity, so hot items are read from disk only once.
func TestMemtablesDoNotShrinkBlockCache(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1), func(o *Options) {
		o.CacheBytes, o.MemTableBytes = 4<<20, 3<<20
	})
	const items, popular = 10_000, 200
	for first := 0; first < items; first += 500 {
		var merges []MergeRequest
		state := s.remoteState(t, string(make([]byte, 1500)))
		for i := range 500 {
			merges = append(merges, MergeRequest{Key: testKey(fmt.Sprint(first+i), ""), State: state})
		}
		for _, err := range s.Merge(context.Background(), merges) {
			must(t, err)
		}
	}
	for deadline := time.Now().Add(20 * time.Second); time.Now().Before(deadline); { // memtables awaiting a flush use cache capacity temporarily
		before := s.Metrics().CacheMisses
		for i := range popular {
			s.get(t, testKey(fmt.Sprint(i), ""))
		}
		if missed := s.Metrics().CacheMisses - before; missed == 0 {
			return
		}
	}
	t.Errorf("%d bytes in the cache: items that were just read are read from the disk again", s.Metrics().CacheBytes)
}
