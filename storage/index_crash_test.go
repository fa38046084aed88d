package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/starling-db/starling/internal/protocol/index"
)

// stringIndex covers the values that are JSON strings in the default test bucket.
var stringIndex = IndexID{Bucket: testKey("", "").Bucket, Index: 1}

func (s *testStore) addIndex(t testing.TB) {
	t.Helper()
	d, err := index.Compile(index.Field{Type: index.String})
	must(t, err)
	must(t, s.Indexes().Add(t.Context(), stringIndex, d))
}

func (s *testStore) buildIndexStep(t testing.TB) (done bool) {
	t.Helper()
	_, progress, err := s.Indexes().BuildStep(t.Context(), stringIndex)
	must(t, err)
	return progress == 1
}

// checkIndex compares stringIndex with entries recomputed from the records. Every value must be
// indexable, so that the check cannot pass vacuously.
func (s *testStore) checkIndex(t testing.TB) {
	t.Helper()
	var got, want [][]byte
	for r := (index.Range{}); ; r = r.After(got[len(got)-1]) {
		page, exhausted, err := s.Indexes().Entries(t.Context(), stringIndex, r, 1000)
		must(t, err)
		if got = append(got, page...); exhausted {
			break
		}
	}
	var wantCounts index.Counts
	for dbKey := range s.itemRecords(t) {
		k, err := DecodeKey([]byte(dbKey))
		must(t, err)
		wantCounts[index.Indexed]++
		for _, v := range s.get(t, k).Versions {
			term, ok := s.Indexes().find(stringIndex).definition.AppendTerm(nil, v.Value)
			if !ok {
				t.Fatalf("the test wrote %.20q, which cannot be indexed", v.Value)
			}
			want = append(want, append(term, dbKey[bucketPrefixSize:]...))
		}
	}
	s.wantIndexCounts(t, wantCounts)
	slices.SortFunc(want, bytes.Compare)
	if want = slices.CompactFunc(want, bytes.Equal); !slices.EqualFunc(got, want, bytes.Equal) {
		t.Fatalf("the %d index entries differ from the %d recomputed ones", len(got), len(want))
	}
	if got, want := s.Indexes().EntryBytes(stringIndex.Bucket), len(slices.Concat(want...)); got != int64(want) {
		t.Fatalf("the entries are counted as %d bytes, but have %d", got, want)
	}
}

// withAndWithoutIndex runs test with and without a secondary index. test must call setUp on its new
// store, and call check after each crash.
func withAndWithoutIndex(t *testing.T, test func(t *testing.T, setUp, check func(*testStore, testing.TB))) {
	skip := func(*testStore, testing.TB) {}
	t.Run("no index", func(t *testing.T) { test(t, skip, skip) })
	t.Run("index", func(t *testing.T) { test(t, (*testStore).addIndex, (*testStore).checkIndex) })
}

// An index build must resume after a crash and produce a correct index. The test crashes before
// every disk write of a bulk merge, of the build and of overwrites made during the build.
func TestCrashDuringIndexBuild(t *testing.T) {
	r := &crashRecorder{mem: vfs.NewCrashableMem()}
	s := openTestStore(t, errorfs.Wrap(r.mem, r))
	s.putBatch(t, s.newPuts("k", indexStepItems, `"old"`))
	merges := newBulkMergeRequests(t, s)
	for i, m := range merges {
		merges[i].State = s.remoteState(t, strconv.Quote(joinedValues(m.State)))
	}
	s.addIndex(t)
	r.setRNG(rand.New(rand.NewPCG(1, 3)))
	if s.bulkMerge(t, merges) {
		t.Error("an indexed bucket used SSTable ingestion")
	}
	for step, done := 0, false; !done; step++ {
		done = s.buildIndexStep(t)
		for _, m := range []MergeRequest{merges[0], merges[len(merges)-1]} { // on both sides of the build cursor
			s.overwrite(t, m.Key, fmt.Sprintf(`"new %d"`, step))
		}
	}
	r.record(0)
	r.setRNG(nil)
	positions := map[float64]bool{}
	for _, image := range r.images {
		recovered := openTestStore(t, image.fs)
		positions[recovered.Indexes().Progress()[stringIndex]] = true
		for done := false; !done; {
			done = recovered.buildIndexStep(t)
		}
		recovered.checkIndex(t)
		mustClose(t, recovered)
	}
	if len(positions) != 4 {
		t.Errorf("the builds resumed at %v, want the start and the end of each of three steps", positions)
	}
}
