package storage

import (
	"errors"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/internal/protocol/register"
)

const largeValueBytes = 4 << 20

// openWithLargeItem returns a store with a 2 MiB memory budget for large reads, and the key of a
// larger item in a blob file.
func openWithLargeItem(t *testing.T) (*testStore, Key) {
	s := openTestStore(t, vfs.NewMem(), func(o *Options) { o.LargeReadMemoryBytes, o.CacheBytes = 2<<20, 1<<20 })
	k := testKey("large", "")
	s.put(t, k, s.newWrite(strings.Repeat("v", largeValueBytes)))
	if err := dbOf(s.engine).Flush(); err != nil {
		t.Fatal(err)
	}
	return s, k
}

func TestSizeOfLargeRecordIsKnownWithoutLoading(t *testing.T) {
	s, k := openWithLargeItem(t)
	reported := func(err error) int {
		if tooLarge, ok := errors.AsType[*TooLargeError](err); ok {
			return tooLarge.Bytes
		}
		return 0
	}
	for name, size := range map[string]func() int{
		"RecordSize": func() int { return s.RecordSize(k) },
		"StartGet": func() int {
			_, _, _, err := s.StartGet(k, 1<<20, register.Standing{})
			return reported(err)
		},
		"Range": func() int {
			_, _, err := s.Range(t.Context(), RangeRequest{Bucket: k.Bucket, MaxItemBytes: 1 << 20})
			return reported(err)
		},
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		got := size()
		runtime.ReadMemStats(&after)
		allocated := after.TotalAlloc - before.TotalAlloc
		if got < largeValueBytes || got > largeValueBytes+200 || allocated >= largeValueBytes {
			t.Errorf("%s reported %d bytes and allocated %d", name, got, allocated)
		}
	}
	if got := s.RecordSize(testKey("absent", "")); got != 0 {
		t.Errorf("an absent item has %d bytes", got)
	}
}

// Without a memory limit, only the first refusal in a bucket loads the record.
func TestRefusedReadsDoNotLoadTheRecord(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	large, small := testKey("large", ""), testKey("small", "")
	s.put(t, large, s.newWrite(strings.Repeat("v", 200<<10)))
	s.put(t, small, s.newWrite("v"))
	must(t, dbOf(s.engine).Flush())
	loads := func(k Key) uint64 {
		before := s.engine.reads.bytes.Load()
		value, err := s.engine.readUpTo(AppendKey(nil, k), 100<<10)
		if isLarge := string(k.Partition) == "large"; errors.As(err, new(*TooLargeError)) != isLarge || isLarge != (value == nil) {
			t.Fatalf("%s: got %d bytes, %v", k.Partition, len(value), err)
		}
		return (s.engine.reads.bytes.Load() - before) / (200 << 10)
	}
	loads(large)
	for range 3 {
		for range readsAfterRefusal - 1 {
			loads(small)
		}
		if n := loads(large); n != 0 {
			t.Fatalf("a refused read loaded the record %d times", n)
		}
	}
	if s.engine.refusals.checkSizeFirst(AppendKey(nil, bucketKey(8, "small", ""))) {
		t.Error("another bucket uses the slower lookup")
	}
	for range readsAfterRefusal {
		loads(small)
	}
	if s.engine.refusals.checkSizeFirst(AppendKey(nil, small)) {
		t.Error("the bucket still uses the slower lookup")
	}
}

func TestLargeLoadsWaitForBudget(t *testing.T) {
	s, k := openWithLargeItem(t)
	s.put(t, testKey("small", ""), s.newWrite("v"))
	if !s.engine.largeReadMemory.TryAcquire(1) {
		t.Fatal("the budget is in use")
	}
	loaded := make(chan int, 1)
	go func() {
		state, _ := s.Get(t.Context(), k) // a failure yields an empty state
		loaded <- valueBytes(state)
	}()
	// TryAcquire fails once a read is waiting.
	for len(loaded) == 0 && s.engine.largeReadMemory.TryAcquire(0) {
		time.Sleep(time.Millisecond)
	}
	if len(loaded) > 0 {
		t.Error("the large read did not wait")
	}
	if small, err := s.engine.read(AppendKey(nil, testKey("small", ""))); small == nil {
		t.Errorf("a small read failed meanwhile: %v", err)
	}
	s.engine.largeReadMemory.Release(1)
	if got := <-loaded; got != largeValueBytes {
		t.Errorf("read %d bytes, want %d", got, largeValueBytes)
	}
}

func TestLargeBatchDoesNotOverallocate(t *testing.T) {
	b := openTestStore(t, vfs.NewMem()).engine.newBatch()
	err := errors.Join(b.Set([]byte("a"), nil, nil), b.reserve(largeValueBytes),
		b.Set([]byte("b"), make([]byte, largeValueBytes), nil))
	if got := cap(batchOf(b).Repr()); err != nil || b.Count() != 2 || got > largeValueBytes*11/10 {
		t.Errorf("the batch has %d records and a capacity of %d bytes: %v", b.Count(), got, err)
	}
	_ = b.Close()
}

func TestRecordSizeIsNotACacheHit(t *testing.T) {
	s, k := openTestStore(t, vfs.NewMem()), testKey("small", "")
	s.put(t, k, s.newWrite("v"))
	if _, err := s.Get(t.Context(), k); err != nil {
		t.Fatal(err)
	}
	before := s.engine.cache.hits.Load()
	if size := s.RecordSize(k); size == 0 || s.engine.cache.hits.Load() != before {
		t.Errorf("got %d bytes and %d cache hits", size, s.engine.cache.hits.Load()-before)
	}
}

func TestLargeRecordsCollectGarbageNearMemoryLimit(t *testing.T) {
	s, k := openWithLargeItem(t)
	large := strings.Repeat("w", largeValueBytes)
	numStored := 0
	store := func() {
		numStored++
		s.put(t, testKey("other", strconv.Itoa(numStored)), s.newWrite(large))
	}
	load := func() {
		if _, err := s.Get(t.Context(), k); err != nil {
			t.Error(err)
		}
	}
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for _, tc := range []struct {
		name     string
		limit    int64
		run      func()
		collects bool
	}{
		{"load", 2 * largeValueBytes, load, true},
		{"store", 2 * largeValueBytes, store, true},
		{"small record", 2 * largeValueBytes, func() { s.put(t, testKey("small", ""), s.newWrite("v")) }, false},
		{"far from the limit", 1 << 40, load, false},
	} {
		debug.SetMemoryLimit(tc.limit)
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		// A collection does not count as forced if the runtime has just begun one of its own.
		for try := 0; try == 0 || tc.collects && after.NumForcedGC == before.NumForcedGC && try < 100; try++ {
			tc.run()
			runtime.ReadMemStats(&after)
		}
		if got := after.NumForcedGC > before.NumForcedGC; got != tc.collects {
			t.Errorf("%s: collected: %t, want %t", tc.name, got, tc.collects)
		}
	}
}
