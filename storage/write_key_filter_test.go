package storage

import (
	"bytes"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// checkKeyFilter fails if the key filter reports a stored key as absent. No write may be in flight.
func (s *testStore) checkKeyFilter(t testing.TB) {
	t.Helper()
	for k := range s.itemRecords(t) {
		if s.engine.keyFilter.Load().isAbsent([]byte(k)) {
			t.Fatalf("the filter reports the stored key %q as absent", k)
		}
	}
}

func (s *testStore) isKeyScanComplete() bool {
	f := s.engine.keyFilter.Load()
	return f != nil && bytes.Equal(*f.scanResumeKey.Load(), itemKeysEnd)
}

// keysPerScanStep is the number of existing keys that the store scans into the key filter for each
// batch of minItemsForIterator writes, the smallest batch that uses the filter.
const keysPerScanStep = minItemsForIterator * keysScannedPerWrite

func TestKeyFilterScansExistingKeys(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	for i := range 3 {
		s.putBatch(t, s.newPuts(fmt.Sprint("old", i, "-"), keysPerScanStep, "v"))
	}
	mustClose(t, s)
	s = openTestStore(t, fs)
	s.putBatch(t, s.newPuts("small", minItemsForIterator-1, "v"))
	if s.engine.keyFilter.Load() != nil {
		t.Fatal("a small batch created the filter")
	}
	steps := 0
	for ; !s.isKeyScanComplete() && steps < 10; steps++ {
		s.putBatch(t, s.newPuts(fmt.Sprint("new", steps, "-"), minItemsForIterator, "v"))
		s.put(t, testKey(fmt.Sprint("single", steps), ""), s.newWrite("v"))
		s.checkKeyFilter(t)
	}
	if steps != 4 {
		t.Errorf("the scan took %d batches, want 4", steps)
	}
	for _, r := range s.putBatch(t, s.newPuts("old1-", keysPerScanStep, "v")) {
		wantValues(t, r.State, "v,v")
	}
	s.checkMerkleLeaves(t)
}

func TestKeyFilterIncludesEveryKindOfWrite(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.mergeBatch(t, s.newPuts("batched merge", minItemsForIterator, "v"))
	if !s.isKeyScanComplete() {
		t.Fatal("a batched merge did not build the filter")
	}
	s.putBatch(t, s.newPuts("batched put", minItemsForIterator, "v"))
	s.put(t, testKey("put", ""), s.newWrite("v"))
	s.merge(t, MergeRequest{Key: testKey("merge", ""), State: s.remoteState(t, "v")})
	if !s.accept(t, testKey("vote", ""), ballot(1, 1), "v") {
		t.Fatal("the proposal was rejected")
	}
	merges := newBulkMergeRequests(t, s)
	for i := range merges {
		merges[i].Key.Token = uint64(i) // below the other items
	}
	if !s.bulkMerge(t, merges) {
		t.Fatal("the bulk merge was not ingested")
	}
	s.checkKeyFilter(t)
}

// Writers race with the creation of the filter and with its scan. Each key is written twice, so a
// key that is wrongly reported as absent also loses a sibling.
func TestKeyFilterWithConcurrentWriters(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	for i := range 3 {
		s.putBatch(t, s.newPuts(fmt.Sprint("old", i, "-"), MaxBatchPuts, "v"))
	}
	mustClose(t, s)
	s = openTestStore(t, fs, withItemCache(-1))
	var wg sync.WaitGroup
	for writer := range 8 {
		size := []int{1, minItemsForIterator}[writer%2]
		wg.Go(func() {
			for i := range 10 {
				puts := s.newPuts(fmt.Sprint(writer/2, "-", i, "-"), size, "v")
				if results, _, err := s.PutBatch(t.Context(), puts); err != nil || countWritten(results) != size {
					t.Errorf("wrote %d of %d items: %v", countWritten(results), size, err)
				}
			}
		})
	}
	wg.Wait()
	s.checkKeyFilter(t)
	for i := range 4 * 10 {
		wantValues(t, s.get(t, testKey(fmt.Sprint(i/10, "-", i%10, "-0"), "")), "v,v")
	}
	s.checkMerkleLeaves(t)
}

func TestKeyFilterAvoidsReads(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	s.putBatch(t, s.newPuts("old", MaxBatchPuts, "v"))
	reads := 0
	for _, p := range s.newPuts("new", 1000, "v") {
		r := pointReader{engine: s.engine}
		if value, err := r.read(AppendKey(nil, p.Key)); value != nil || err != nil {
			t.Fatalf("read of an absent key: %q, %v", value, err)
		}
		if r.it != nil {
			reads++
		}
		r.close()
	}
	if reads > 10 {
		t.Errorf("%d of 1,000 lookups of absent keys reached Pebble", reads)
	}
}

func TestKeyFilterFalsePositiveRate(t *testing.T) {
	const keys = 20_000
	f := newKeyFilter(keys * 10 / 8)
	f.scanResumeKey.Store(&itemKeysEnd)
	for i := range keys {
		f.add(AppendKey(nil, testKey(fmt.Sprint(i), "stored")))
	}
	falsePositives := 0
	for i := range keys {
		if !f.isAbsent(AppendKey(nil, testKey(fmt.Sprint(i), "absent"))) {
			falsePositives++
		}
	}
	if falsePositives > keys*3/100 {
		t.Errorf("%d false positives in %d lookups at 10 bits per key, want at most 3%%", falsePositives, keys)
	}
}
