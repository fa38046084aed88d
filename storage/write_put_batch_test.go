package storage

import (
	"bytes"
	crand "crypto/rand"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// sortPuts orders puts as PutBatch requires, keeping the order of the puts for each key.
func sortPuts(puts []PutRequest) {
	slices.SortStableFunc(puts, func(a, b PutRequest) int { return compareKeys(a.Key, b.Key) })
}

// newPuts returns a sorted batch that writes value to n keys with the given prefix.
func (s *testStore) newPuts(prefix string, n int, value string) []PutRequest {
	puts := make([]PutRequest, n)
	for i := range puts {
		puts[i] = PutRequest{Key: testKey(fmt.Sprint(prefix, i), ""), Write: s.newWrite(value), Sync: true, FromClientBatch: true}
	}
	sortPuts(puts)
	return puts
}

// putBatch calls PutBatch and waits for its commit.
func (s *testStore) putBatch(t testing.TB, puts []PutRequest) []BatchPutResult {
	t.Helper()
	results, c, err := s.PutBatch(t.Context(), puts)
	must(t, err)
	must(t, c.Wait(t.Context()))
	return results
}

func countWritten(results []BatchPutResult) (n int) {
	for _, r := range results {
		if r.Written {
			n++
		}
	}
	return n
}

// describeVersions describes a state without its actors and timestamps, which differ between stores.
func describeVersions(s causal.State) string {
	var versions []string
	for _, v := range s.Versions {
		versions = append(versions,
			fmt.Sprintf("%v %t %t %q %v", v.RequestID, v.Tombstone, v.ExpiresAt != 0, v.Value, v.Past.Replaced()))
	}
	slices.Sort(versions)
	return strings.Join(versions, "\n")
}

// putOutcome classifies the result of a Put.
func putOutcome(r PutResult, err error) string {
	switch {
	case err != nil:
		return fmt.Sprintf("%T", err)
	case r.AlreadyApplied:
		return "retry"
	}
	return "written"
}

// pairedPut is the same write for the store under test and for the oracle. Only the contexts differ.
type pairedPut struct{ batched, single PutRequest }

// putBatchModel applies the same random writes to one store with PutBatch, and to an oracle with Put.
type putBatchModel struct {
	store, oracle *testStore
	rng           *rand.Rand
	policy        causal.Policy
	history       []pairedPut
	outcomes      map[string]int
}

func newPutBatchModel(t *testing.T, seed uint64, policy causal.Policy) *putBatchModel {
	options := func(o *Options) {
		o.MaxSiblings, o.MaxStateBytes = 3, 8<<10
		if seed%2 == 0 {
			o.ItemCacheBytes = -1
		}
	}
	m := &putBatchModel{
		store: openTestStore(t, vfs.NewMem(), options), oracle: openTestStore(t, vfs.NewMem(), options),
		rng: rand.New(rand.NewPCG(seed, 1)), policy: policy, outcomes: map[string]int{},
	}
	hinted := m.store.newWrite("hinted")
	for _, s := range []*testStore{m.store, m.oracle} {
		s.put(t, testKey("0", "0"), s.newWrite("quarantined"))
		s.put(t, testKey("1", "0"), hinted, testNodeID(1))
		must(t, s.FaultInjector().InjectCorruption(t.Context(), testKey("0", "0")))
		s.wantCorruptRecordErrors(t, testKey("0", "0"))
		s.quarantineCorrupt(t)
	}
	return m
}

func (m *putBatchModel) randomPut() pairedPut {
	r := m.rng
	p := PutRequest{
		Key:    testKey(fmt.Sprint(r.IntN(15)), fmt.Sprint(r.IntN(3))),
		Policy: m.policy, Write: m.store.newWrite(fmt.Sprint(r.Uint32())), Sync: true,
	}
	switch r.IntN(16) {
	case 0, 1:
		if len(m.history) > 0 { // retry a recent write
			return m.history[len(m.history)-1-r.IntN(min(len(m.history), 60))]
		}
	case 2, 3:
		p.Write.Tombstone = true
	case 4:
		p.Write.TTL = time.Hour
	case 5:
		p.Write.Value = make([]byte, 9<<10)
	case 6:
		p.Key.Sort = make([]byte, 1<<17)
	}
	pair := pairedPut{p, p}
	if r.IntN(2) == 0 && p.Key.Validate() == nil && p.Key.compare(new(testKey("0", "0"))) != 0 {
		pair.batched.Write.Context = m.store.getIgnoringError(p.Key).Context()
		pair.single.Write.Context = m.oracle.getIgnoringError(p.Key).Context()
	}
	m.history = append(m.history, pair)
	return pair
}

// checkRandomBatch writes one batch, passes the skipped puts to Put, and compares every outcome
// with the oracle's.
func (m *putBatchModel) checkRandomBatch(t *testing.T) {
	pairs := make([]pairedPut, 1+m.rng.IntN(40))
	for i := range pairs {
		pairs[i] = m.randomPut()
	}
	slices.SortStableFunc(pairs, func(a, b pairedPut) int { return compareKeys(a.single.Key, b.single.Key) })
	var puts []PutRequest
	for _, p := range pairs {
		puts = append(puts, p.batched)
	}
	results := m.store.putBatchAndCheckRecords(t, puts)
	for i, p := range pairs {
		want, err := m.oracle.putAndWait(t, p.single)
		outcome := putOutcome(want, err)
		if results[i].Superseded {
			m.outcomes["superseded"]++
		}
		if results[i].Written != (outcome == "written") {
			t.Fatalf("Written is %t, but the oracle reports %s", results[i].Written, outcome)
		}
		got := results[i].PutResult
		if results[i].Superseded {
			got.State.Versions = results[i].OwnVersions
		}
		// A later put of the chain may have removed the siblings because of which this one was skipped.
		isLimitOvertaken := outcome == "*storage.ItemLimitError" && m.policy == causal.Siblings &&
			i+1 < len(puts) && repeatsKey(puts, i+1)
		if !results[i].Written && !isLimitOvertaken {
			if got, err = m.store.putAndWait(t, p.batched); putOutcome(got, err) != outcome {
				t.Fatalf("Put of a skipped write: %s, want %s", putOutcome(got, err), outcome)
			}
		}
		// A skipped retry sees the batch's later puts of its key, which the oracle has yet to apply.
		isOvertaken := !results[i].Written && i+1 < len(puts) && compareKeys(puts[i].Key, puts[i+1].Key) == 0
		if got, want := describeVersions(got.State), describeVersions(want.State); got != want && !isOvertaken {
			t.Fatalf("versions:\n%s\nwant:\n%s", got, want)
		}
		m.outcomes[outcome]++
	}
	m.store.checkMerkleLeaves(t)
}

func (s *testStore) putAndWait(t testing.TB, p PutRequest) (PutResult, error) {
	r, c, err := s.Put(t.Context(), p)
	if err == nil {
		must(t, c.Wait(t.Context()))
	}
	return r, err
}

// putBatchAndCheckRecords is like putBatch, and checks that the written items have the reported
// states, and that no other record has changed.
func (s *testStore) putBatchAndCheckRecords(t *testing.T, puts []PutRequest) []BatchPutResult {
	t.Helper()
	before := s.itemRecords(t)
	results := s.putBatch(t, puts)
	after := s.itemRecords(t)
	for i, r := range results {
		if !r.Written || r.Superseded {
			continue
		}
		if s.get(t, puts[i].Key).Digest() != r.State.Digest() || r.Version.RequestID != puts[i].Write.RequestID {
			t.Fatalf("the result of put %d does not match the stored item", i)
		}
		dbKey := string(AppendKey(nil, puts[i].Key))
		delete(before, dbKey)
		delete(after, dbKey)
	}
	if !maps.Equal(before, after) {
		t.Fatal("PutBatch changed an item that it did not report as written")
	}
	return results
}

func TestPutBatchMatchesSinglePuts(t *testing.T) {
	for seed := range 4 {
		policy := []causal.Policy{causal.Siblings, causal.LastWriteWins}[seed/2]
		t.Run(fmt.Sprint(policy, "/", seed), func(t *testing.T) {
			m := newPutBatchModel(t, uint64(seed), policy)
			for i := range 30 {
				m.checkRandomBatch(t)
				if i%10 == 5 {
					must(t, dbOf(m.store.engine).Flush())
				}
			}
			m.store.checkCache(t)
			if m.outcomes["superseded"] == 0 {
				t.Error("no put was superseded")
			}
			m.store.checkHintUsage(t)
			for _, outcome := range []string{
				"written", "retry", "*storage.ItemLimitError", "*storage.KeySizeError", "*storage.CorruptRecordError",
			} {
				if m.outcomes[outcome] == 0 {
					t.Errorf("no put had the outcome %s: %v", outcome, m.outcomes)
				}
			}
		})
	}
}

func TestPutBatchRejectsInvalidBatches(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	linear := s.newPuts("k", 1, "v")
	linear[0].Policy = causal.Linear
	for name, puts := range map[string][]PutRequest{
		"empty": nil, "too large": s.newPuts("k", MaxBatchPuts+1, "v"), "linearizable": linear,
	} {
		if _, _, err := s.PutBatch(t.Context(), puts); err == nil || len(s.itemRecords(t)) != 0 {
			t.Errorf("%s: error %v, %d records", name, err, len(s.itemRecords(t)))
		}
	}
	if n := countWritten(s.putBatch(t, s.newPuts("k", MaxBatchPuts, "v"))); n != MaxBatchPuts {
		t.Errorf("wrote %d items of the largest batch", n)
	}
}

func TestPutBatchBoundsLoadedBytes(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.putBatch(t, s.newPuts("k", 3, strings.Repeat("v", maxBatchReadBytes/2)))
	if results := s.putBatch(t, s.newPuts("k", 3, "v")); countWritten(results) != 2 || results[2].Written {
		t.Errorf("wrote %d items, want the first 2", countWritten(results))
	}
}

func TestParallelLoadIsBounded(t *testing.T) {
	const size, valueBytes = 128, 4 << 10
	s := openTestStore(t, vfs.NewMem())
	puts := s.newPuts("k", size, strings.Repeat("v", valueBytes))
	s.putBatch(t, puts)
	items, indexes := make([]*itemUpdate, size), make([]int, size)
	for i := range indexes {
		indexes[i] = i
	}
	s.loadInParallel(items, puts, indexes, 2*valueBytes)
	// Each goroutine may have begun a read when the budget runs out.
	if n := len(slices.DeleteFunc(items, func(it *itemUpdate) bool { return it == nil })); n < 2 || n > size/2+2 {
		t.Errorf("loaded %d of %d items", n, size)
	}
}

// All reads of a parallel load begin before any has counted toward the budget, so none may be large.
func TestParallelLoadSkipsLargeRecords(t *testing.T) {
	s := openTestStore(t, vfs.NewMem(), withItemCache(-1))
	puts := s.newPuts("k", 3, "v")
	puts[1].Write.Value = make([]byte, maxParallelLoadBytes)
	puts[2].Write.Value = make([]byte, maxParallelLoadBytes)
	s.putBatch(t, puts)
	puts[2].Policy = causal.LastWriteWins // needs only the summary
	// In a large store, lookups do not use the Bloom filters.
	for _, otherItems := range []int64{0, 1 << 30} {
		s.engine.merkleLeaves.numItems.Add(otherItems)
		items := make([]*itemUpdate, len(puts))
		s.loadInParallel(items, puts, []int{0, 1, 2}, maxBatchReadBytes)
		s.engine.merkleLeaves.numItems.Add(-otherItems)
		if items[0] == nil || items[1] != nil || items[2] == nil {
			t.Errorf("with %d other items, loaded the small item: %t, the large one: %t, the summary: %t",
				otherItems, items[0] != nil, items[1] != nil, items[2] != nil)
		}
	}
}

// A durable actor is reused after a crash, so its versions must be synced before they are returned.
// PutBatch returns before the fsync, and must therefore skip items that use one.
func TestPutBatchSkipsDurableActors(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.actors.AllowDurableActors()
	puts := s.newPuts("k", 3, "v")
	var state causal.State
	for i := range vectorLenToUseDurableActor + 1 {
		w := s.newWrite("old")
		w.Context = state.Context()
		state, _ = causal.Mint(causal.Siblings, state, causal.Actor(1000+i), s.advanceClock(t, time.Millisecond), w)
		state.Versions[0].Past = w.Context // without compaction, as releases 0.1 and 0.2 stored it
	}
	s.merge(t, MergeRequest{Key: puts[1].Key, State: state})
	if results := s.putBatchAndCheckRecords(t, puts); countWritten(results) != 2 || results[1].Written {
		t.Errorf("wrote %d items; the one with a durable actor: %t", countWritten(results), results[1].Written)
	}
}

func TestPutBatchOnFullDisk(t *testing.T) {
	mem := vfs.NewMem()
	s := openWithDiskReserve(t, mem)
	setFreeDiskBytes(mem, testDiskReserve/2)
	s.engine.space.poll(0)
	puts := append(s.newPuts("k", 20, "v"), s.newPuts("k", 20, "w")...)
	sortPuts(puts)
	for i := range puts {
		puts[i].Policy = causal.LastWriteWins
	}
	if n := countWritten(s.putBatchAndCheckRecords(t, puts)); n != 0 {
		t.Errorf("wrote %d items", n)
	}
}

func TestGroupReadsItemsInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 20
		var disk slowReads
		s := openTestStore(t, disk.newFS(), withItemCache(-1))
		value := make([]byte, 3<<10)
		for i := range 20 { // spreads the items of the group over many blocks
			puts := s.newPuts(fmt.Sprint("k", i, "-"), size, "")
			for j := range puts {
				puts[j].Write.Value = bytes.Clone(value)
				_, _ = crand.Read(puts[j].Write.Value)
			}
			s.putBatch(t, puts)
		}
		must(t, dbOf(s.engine).Flush())
		s.get(t, testKey("k1-0", "")) // opens the files
		disk.enabled.Store(true)
		defer disk.enabled.Store(false)
		puts := s.newPuts("k2-", size, "new")
		for i := range puts {
			puts[i].FromClientBatch = false
		}
		for _, r := range s.putBatch(t, puts) {
			if len(r.State.Versions) != 2 {
				t.Fatalf("a put missed the stored version: %s", describeVersions(r.State))
			}
		}
		if n := disk.peak.Load(); n < size/4 {
			t.Errorf("a group of %d writes had at most %d disk reads in flight", size, n)
		}
	})
}

// A latch stays held for as long as the disk takes to read its item. A group must not make its other writes,
// or the writers that need its other latches, wait that long.
func TestGroupGivesUpOnBusyLatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openTestStore(t, vfs.NewMem())
		puts := s.newPuts("k", 20, "v")
		stripes := sortedStripes(len(puts), func(i int) uint64 { return puts[i].Key.Token })
		busy := stripes[len(stripes)-1]
		holdLatch := func(d time.Duration) {
			must(t, s.engine.lockStripes(t.Context(), busy))
			time.AfterFunc(d, func() { s.engine.stripes.unlock(busy) })
		}
		holdLatch(time.Minute)
		if n := countWritten(s.putBatch(t, puts)); n != len(puts) {
			t.Errorf("a client's batch wrote %d of %d items", n, len(puts))
		}

		for i := range puts {
			puts[i].Write, puts[i].FromClientBatch = s.newWrite("grouped"), false
		}
		holdLatch(time.Minute)
		start := time.Now()
		if n := countWritten(s.putBatch(t, puts)); n != len(puts)-1 || time.Since(start) > 100*time.Millisecond {
			t.Fatalf("the group wrote %d of %d items in %v", n, len(puts), time.Since(start))
		}
		for i := range puts {
			puts[i].Write = s.newWrite("again")
		}
		holdLatch(10 * time.Millisecond)
		if n := countWritten(s.putBatch(t, puts)); n != len(puts) {
			t.Errorf("after a short wait, the group wrote %d of %d items", n, len(puts))
		}
	})
}

func TestPutBatchAtClockBoundWritesNothing(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	clock := causal.NewClock(s.time.now, time.Second, 0)
	clock.RaiseBound(causal.NewHLC(testStartMillis, 9)) // enough for half of the batch
	s.engine.clock.Store(clock)
	puts := s.newPuts("k", 20, "v")
	if _, _, err := s.PutBatch(t.Context(), puts); !errors.As(err, new(*causal.BoundError)) {
		t.Fatalf("got %v, want a BoundError", err)
	}
	if clock.Latest() != clock.Bound() {
		t.Fatal("the batch did not use the timestamps below the bound")
	}
	if n := len(s.itemRecords(t)); n != 0 {
		t.Fatalf("the failed batch wrote %d items", n)
	}
	clock.RaiseBound(causal.MaxHLC)
	if n := countWritten(s.putBatch(t, puts)); n != len(puts) {
		t.Errorf("the retry wrote %d of %d items", n, len(puts))
	}
	s.checkMerkleLeaves(t)
}

func TestPutBatchAcrossSegmentBoundary(t *testing.T) {
	const size = 20
	for _, crossing := range []int{0, 1, size / 2, size - 1} {
		s := openTestStore(t, vfs.NewMem())
		must(t, s.BackupChangeLog().Start(t.Context(), s.clock.Latest()))
		must(t, s.finishSegment(t).Close()) // the first segment is found by scanning
		s.time.advance(900 * time.Millisecond)
		s.putBatch(t, s.newPuts("earlier", size, "v"))
		puts := s.newPuts("k", size, "v")
		puts[crossing].TimestampAbove = causal.NewHLC(s.time.ms.Load()+200, 0)
		s.putBatch(t, puts)
		s.time.advance(200 * time.Millisecond)
		s.finishSegment(t)
		var counts []int
		for _, segment := range s.BackupChangeLog().FinishedSegments() {
			items := s.segmentItems(t, segment, s.ProcessID())
			counts = append(counts, len(items))
			for k, states := range items {
				if h := states[0].MaxHLC(); h <= segment.Start || h > segment.End {
					t.Fatalf("crossing at %d: %s has timestamp %v in segment (%v, %v]", crossing, k, h,
						segment.Start, segment.End)
				}
			}
		}
		if !slices.Equal(counts, []int{size, size}) {
			t.Errorf("crossing at %d: the segments have %v items, want %d in each of two", crossing, counts, size)
		}
	}
}

func TestBatchesFillOnlyFreeCacheCapacity(t *testing.T) {
	const capacity = 16 << 20
	s := openTestStore(t, vfs.NewMem(), withItemCache(capacity))
	isCached := func(p PutRequest) bool { _, _, _, ok := s.GetCached(p.Key, false); return ok }
	for i := range 64 { // twice the capacity
		puts := s.newPuts(fmt.Sprint(i, "-"), MaxBatchPuts, strings.Repeat("v", 1<<10))
		if s.putBatch(t, puts); i == 0 && !isCached(puts[0]) {
			t.Error("an empty cache did not admit an item")
		}
	}
	last := s.newPuts("full", MaxBatchPuts, strings.Repeat("v", 1<<10))
	if s.putBatch(t, last); slices.ContainsFunc(last, isCached) {
		t.Error("a full cache admitted an item")
	}
}
