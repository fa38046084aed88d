package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/causal"
)

// newBulkMergeRequests returns merges of new items, sorted by key and large enough for SSTable ingestion.
func newBulkMergeRequests(t testing.TB, s *testStore) []MergeRequest {
	t.Helper()
	var merges []MergeRequest
	for i := range 160 {
		merges = append(merges, MergeRequest{
			Key: testKey(fmt.Sprint(i), ""), State: s.remoteState(t,
				strings.Repeat(fmt.Sprint(i%10), 1000)), Group: 3, Background: i%2 == 0, Sync: true,
		})
	}
	slices.SortFunc(merges, func(a, b MergeRequest) int { return bytes.Compare(AppendKey(nil, a.Key), AppendKey(nil, b.Key)) })
	return merges
}

// bulkMerge runs a bulk merge, waits for its commit, and reports whether it used SSTable ingestion.
func (s *testStore) bulkMerge(t testing.TB, merges []MergeRequest) (ingested bool) {
	t.Helper()
	before := s.engine.ingestWriter.numFilesCreated.Load()
	errs, c := s.StartBulkMerge(context.Background(), merges)
	if err := errors.Join(append(errs, c.Wait(context.Background()))...); err != nil || len(errs) != len(merges) {
		t.Fatalf("%d of %d merges: %v", len(errs), len(merges), err)
	}
	return s.engine.ingestWriter.numFilesCreated.Load() > before
}

// itemRecords returns the encoded records of all items, by database key.
func (s *testStore) itemRecords(t testing.TB) map[string]string {
	t.Helper()
	all := make(map[string]string)
	must(t, s.engine.forEachRecord([]byte{itemPrefix}, []byte{itemPrefix + 1}, func(key, value []byte) (bool, error) {
		all[string(key)] = string(value)
		return true, nil
	}))
	return all
}

// A bulk merge has the same result as a regular merge, regardless of the existing data.
func TestIngestMatchesMerge(t *testing.T) {
	ctx := context.Background()
	theirs := openTestStore(t, vfs.NewMem())
	for name, c := range map[string]struct {
		before func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest
		tables bool
	}{
		"empty store": {tables: true, before: func(_ *testing.T, _ *testStore, merges []MergeRequest) []MergeRequest { return merges }},
		"the first and last items exist": {tables: true, before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			s.merge(t, merges[0])
			s.merge(t, merges[len(merges)-1])
			return merges
		}},
		"some items exist": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			must(t, errors.Join(s.Merge(ctx, merges[10:20])...))
			return merges
		}},
		"all items exist": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			must(t, errors.Join(s.Merge(ctx, merges)...))
			return merges
		}},
		"other versions": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			for i := 0; i < len(merges); i += 3 {
				other := merges[i]
				other.State = merges[(i+1)%len(merges)].State
				s.merge(t, other)
			}
			return merges
		}},
		"newer versions": {tables: true, before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			for _, m := range merges[:5] {
				h := m.State.MaxHLC() + 1
				m.State, _ = causal.Mint(causal.Siblings, m.State, 5, h,
					causal.Write{Value: []byte("newer"), Context: m.State.Context()})
				s.merge(t, m)
			}
			return merges
		}},
		"quarantined item": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			s.merge(t, MergeRequest{Key: merges[3].Key, State: merges[4].State})
			must(t, s.FaultInjector().InjectCorruption(ctx, merges[3].Key))
			if _, err := s.Get(ctx, merges[3].Key); err == nil || s.quarantineCorrupt(t) != 1 {
				t.Fatal("the record was not quarantined")
			}
			return merges
		}},
		"GC thresholds": {tables: true, before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			var levels []causal.HLC
			for _, m := range merges {
				levels = append(levels, m.State.MaxHLC())
			}
			slices.Sort(levels)
			for p := range 1 << testPartitionBits { // the ten oldest items are rejected
				must(t, s.WatermarkStore().Set(ctx, testPartitionBits,
					[]Watermarks{{Group: 3, Partition: p, LowWatermark: levels[9], GCThreshold: levels[9]}}))
			}
			return merges
		}},
		"fallback copy": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			s.merge(t, MergeRequest{Key: merges[3].Key, State: merges[4].State, FallbackFor: testNodeID(1)})
			return merges
		}},
		"hint": {before: func(t *testing.T, s *testStore, merges []MergeRequest) []MergeRequest {
			s.merge(t, MergeRequest{Key: merges[3].Key, State: merges[4].State})
			must(t, s.HintStore().Add(ctx, merges[3].Key, testNodeID(1), 1))
			return merges
		}},
		"duplicate key": {before: func(_ *testing.T, _ *testStore, merges []MergeRequest) []MergeRequest {
			again := merges[0]
			again.State = merges[1].State
			return append(merges, again)
		}},
		"small batch": {before: func(_ *testing.T, _ *testStore, merges []MergeRequest) []MergeRequest { return merges[:20] }},
	} {
		t.Run(name, func(t *testing.T) {
			merges := newBulkMergeRequests(t, theirs)
			one, other := openTestStore(t, vfs.NewMem()), openTestStore(t, vfs.NewMem())
			want, got := c.before(t, one, merges), c.before(t, other, merges)
			must(t, errors.Join(one.Merge(ctx, want)...))
			if tables := other.bulkMerge(t, got); tables != c.tables {
				t.Errorf("used ingestion: %t, want %t", tables, c.tables)
			}
			if all := one.itemRecords(t); !maps.Equal(all, other.itemRecords(t)) || len(all) < 20 {
				t.Errorf("the result differs from a regular merge, which stored %d items", len(all))
			}
			other.checkMerkleLeaves(t)
			for _, m := range merges { // also compare reads through the cache
				want, wantErr := one.Get(ctx, m.Key)
				got, err := other.Get(ctx, m.Key)
				if (err == nil) != (wantErr == nil) || got.Digest() != want.Digest() {
					t.Fatalf("got %v, %v; want %v, %v", got, err, want, wantErr)
				}
			}
		})
	}
}

// Ingested SSTables do not span buckets, so they do not overlap and Pebble need not compact them.
func TestIngestedTablesDoNotOverlap(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	all := newBulkMergeRequests(t, s)
	for _, part := range [][]MergeRequest{all[:80], all[80:]} {
		var merges []MergeRequest
		for bucket := range uint64(3) {
			for _, m := range part {
				m.Key.Bucket = bucket
				m.State = s.remoteState(t, strings.Repeat("v", 2000))
				merges = append(merges, m)
			}
		}
		if !s.bulkMerge(t, merges) {
			t.Fatal("the bulk merge did not use ingestion")
		}
	}
	if m := dbOf(s.engine).Metrics(); m.Levels[6].TablesCount != 12 || m.Total().TablesCount != 12 {
		t.Errorf("%d of %d tables are in the last level, want all 12", m.Levels[6].TablesCount, m.Total().TablesCount)
	}
	s.checkMerkleLeaves(t)
}

// Batches that share Merkle leaves, and of which every other one overlaps an item, force no flushes.
// Ingestion resumes a memtable after the last overlap.
func TestOverlapPausesIngestion(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	merges := newBulkMergeRequests(t, s)
	token := uint64(0)
	advance := func() {
		for i := range merges {
			token++
			merges[i].Key.Token = token
		}
	}
	for i := range 4 {
		advance()
		if i%2 == 0 {
			s.merge(t, merges[80])
		}
		if s.bulkMerge(t, merges) {
			t.Fatalf("batch %d was ingested", i)
		}
	}
	for range int(s.engine.opts.MemTableBytes) / minIngestBytes {
		if advance(); s.bulkMerge(t, merges) {
			return
		}
	}
	t.Error("ingestion did not resume")
}

// A restore's concurrent writers commit adjacent batches in any order, between the items of other buckets.
func TestAdjacentBatchesOfNewBucketAreIngested(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	merges := newBulkMergeRequests(t, s)
	for _, batch := range []int{1, 0, 3, 2} {
		s.overwrite(t, bucketKey(6, "k", ""), "v")
		s.overwrite(t, bucketKey(8, "k", ""), "v")
		for i := range merges {
			merges[i].Key.Token = uint64(batch*len(merges) + i)
		}
		if !s.bulkMerge(t, merges) {
			t.Errorf("batch %d was not ingested", batch)
		}
	}
}

// Ingestion and concurrent puts to the same items do not lose each other's versions.
func TestIngestWithConcurrentWrites(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	merges := newBulkMergeRequests(t, s)
	var writers sync.WaitGroup
	var wrote atomic.Int64
	for w := range 4 {
		writers.Go(func() {
			for i := w; i < len(merges); i += 4 {
				_, c, err := s.Put(context.Background(),
					PutRequest{Key: merges[i].Key, Write: causal.Write{Value: []byte("put")}, Sync: i%3 == 0})
				if err == nil {
					err = c.Wait(context.Background())
				}
				if err != nil {
					t.Error(err)
				}
				wrote.Add(1)
			}
		})
	}
	for wrote.Load() < 20 {
		runtime.Gosched()
	}
	s.bulkMerge(t, merges)
	writers.Wait()
	for _, m := range merges {
		if state := s.get(t, m.Key); len(state.Versions) != 2 {
			t.Fatalf("%d versions, want the ingested one and the put one", len(state.Versions))
		}
	}
	s.checkMerkleLeaves(t)
}

// The commit of a bulk merge also makes items durable that were already present but unsynced.
func TestIngestSyncsExistingItems(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openTestStore(t, fs)
	merges := newBulkMergeRequests(t, s)
	existing := merges[0]
	existing.Sync = false
	s.merge(t, existing)
	if !s.bulkMerge(t, merges) {
		t.Fatal("the bulk merge did not use ingestion")
	}
	checkAfterCrash(t, fs, func(t *testing.T, s *testStore) {
		if n := len(s.itemRecords(t)); n != len(merges) {
			t.Errorf("%d of %d items", n, len(merges))
		}
	})
}

// This test simulates a power loss before every disk write of a bulk merge. The merge must be
// atomic, and must survive if it was acknowledged or if a transfer record written after it
// survives. The Merkle leaves must be correct after a recount.
func TestCrashDuringIngest(t *testing.T) {
	for _, percent := range []int{0, 50} {
		mem := vfs.NewCrashableMem()
		rng := rand.New(rand.NewPCG(uint64(percent), 3))
		type moment struct {
			fs           *vfs.MemFS
			acknowledged bool
		}
		var mu sync.Mutex // operations come from Pebble's goroutines too
		var images []moment
		var on, acknowledged bool
		s := openTestStore(t, errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
			mu.Lock()
			defer mu.Unlock()
			if on && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				images = append(images, moment{mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent,
					RNG: rng}), acknowledged})
			}
			return nil
		})))
		withLock := func(change func()) {
			mu.Lock()
			defer mu.Unlock()
			change()
		}
		merges := newBulkMergeRequests(t, s)
		// An earlier unsynced write to the same leaf, which must not be lost if the ingested
		// SSTables survive.
		before := merges[0].Key
		before.Token, before.Partition = before.Token-1, []byte("before")
		must(t, errors.Join(s.Merge(context.Background(), []MergeRequest{{Key: before, State: s.remoteState(t, "x")}})...))
		withLock(func() { on = true })
		if !s.bulkMerge(t, merges) {
			t.Fatal("the bulk merge did not use ingestion")
		}
		withLock(func() { acknowledged = true })
		transfer := Transfer{FirstToken: 0, LastToken: 1<<64 - 1, Group: 3, OriginEpoch: 1}
		must(t, s.TransferLog().SetProgress(context.Background(),
			TransferProgress{Transfer: transfer, Source: testNodeID(1), Done: true}))
		must(t, s.TransferLog().MarkComplete(context.Background(),
			CompletedTransfer{Transfer: transfer, NumSources: 1}))
		withLock(func() { on = false })
		seen := make(map[bool]int)
		for i, m := range images {
			recovered := openTestStore(t, m.fs)
			all := recovered.itemRecords(t)
			delete(all, string(AppendKey(nil, before)))
			completed, err := recovered.TransferLog().Completed()
			must(t, err)
			progress, err := recovered.TransferLog().Progress(transfer)
			must(t, err)
			whole := len(all) == len(merges)
			if seen[whole]++; !whole && (len(all) > 0 || m.acknowledged || len(completed)+len(progress) > 0) {
				t.Fatalf("crash %d of %d: %d of %d items, acknowledged %t, %d completed transfers",
					i, len(images), len(all),
					len(merges), m.acknowledged, len(completed))
			}
			recovered.checkMerkleLeaves(t)
			mustClose(t, recovered)
		}
		if seen[true] < 3 || seen[false] < 3 {
			t.Errorf("the items survived %d crashes and not %d others, want at least 3 of each", seen[true],
				seen[false])
		}
	}
}

// Open deletes SSTables that a crash left behind before they were ingested.
func TestOpenRemovesLeftoverIngestFiles(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	merges := newBulkMergeRequests(t, s)
	s.bulkMerge(t, merges)
	s.wantCleanRecount(t, 0) // the recount marks the new store's leaves as verified
	mustClose(t, s)
	left, err := fs.Create("/data/node/db/"+ingestFilePrefix+"1.sst", vfs.WriteCategoryUnspecified)
	must(t, errors.Join(err, left.Close()))
	s = openTestStore(t, fs)
	names, err := fs.List("/data/node/db")
	must(t, err)
	if slices.ContainsFunc(names, isIngestFile) {
		t.Errorf("ingest files remain in %v", names)
	}
	if n := len(s.itemRecords(t)); n != len(merges) || s.MerkleTrees().NeedsRecount() {
		t.Errorf("%d of %d items, NeedsRecount %t", n, len(merges), s.MerkleTrees().NeedsRecount())
	}
}

// This test fails each disk operation in turn, once or permanently. The merge and the store fail
// unless the operation was not needed. The store closes, and after a restart it has all of the
// items or none.
func TestIngestOnFailingDisk(t *testing.T) {
	failed := 0
	for nth := int64(1); ; nth++ {
		mem := vfs.NewCrashableMem()
		var count atomic.Int64
		f := &faultInjector{shouldFail: func(op errorfs.Op) bool {
			if op.Kind.ReadOrWrite() != errorfs.OpIsWrite || op.Kind == errorfs.OpFileClose ||
				op.Kind == errorfs.OpFilePreallocate {
				return false
			}
			n := count.Add(1)
			return n == nth || n > nth && nth%2 == 0
		}}
		s := openTestStore(t, errorfs.Wrap(mem, f))
		s.put(t, testKey("before", ""), s.newWrite("x"))
		merges := newBulkMergeRequests(t, s)
		f.enabled.Store(true)
		errs, c := s.StartBulkMerge(context.Background(), merges)
		err := errors.Join(append(errs, c.Wait(context.Background()))...)
		f.enabled.Store(false)
		if err != nil && !errors.Is(err, ErrFailed) {
			t.Fatalf("operation %d: %v", nth, err)
		}
		if closed := s.Close(); (closed != nil) != (s.Err() != nil) {
			t.Fatalf("operation %d: closed with %v", nth, closed)
		}
		checkAfterCrash(t, mem, func(t *testing.T, s *testStore) {
			wantValues(t, s.get(t, testKey("before", "")), "x")
			if n := len(s.itemRecords(t)) - 1; n != len(merges) && (n > 0 || err == nil) {
				t.Fatalf("operation %d, %v: %d of %d items", nth, err, n, len(merges))
			}
		})
		if count.Load() < nth {
			break
		}
		if err != nil {
			failed++
		}
	}
	if failed < 8 {
		t.Errorf("the merge failed %d times: too few to prove anything", failed)
	}
}

// Large values of a bulk merge reach blob files, so an iteration over the keys does not load them.
func TestBulkMergeSeparatesLargeValues(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	merges := newBulkMergeRequests(t, s)
	const numLarge, size = 8, 2 * maxIngestedRecordBytes
	for i := range numLarge {
		merges[10*i].State = s.remoteState(t, strings.Repeat("v", size))
	}
	s.bulkMerge(t, merges)
	must(t, dbOf(s.engine).Flush())
	before := s.Metrics().BytesRead
	must(t, s.engine.forEachValueSize(itemKeysStart, itemKeysEnd, func([]byte, int) (bool, error) { return true, nil }))
	if read := s.Metrics().BytesRead - before; read >= size {
		t.Errorf("an iteration over the keys read %d bytes", read)
	}
	if got := dbOf(s.engine).Metrics().BlobFiles.ValueSize; got < numLarge*size {
		t.Errorf("blob files hold %d bytes of values, want at least %d", got, numLarge*size)
	}
}
