package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/test/fake/invariantstest"
)

// wantUsage checks the usage of the default test bucket, and that reporting it reads nothing.
func (s *testStore) wantUsage(t *testing.T, want Usage) {
	t.Helper()
	before := s.Metrics().RecordsExamined
	got, err := s.Usage(7)
	must(t, err)
	if examined := s.Metrics().RecordsExamined - before; got != want || examined > 0 {
		t.Fatalf("got %+v from %d records, want %+v from none", got, examined, want)
	}
}

// incompressible returns a value of n random bytes.
func incompressible(n int) string {
	value := make([]byte, n)
	_, _ = seededReader(testSeeds.Add(1)).Read(value)
	return string(value)
}

// Sizes stay exact through overwrites, deletes and crashes, also where a write does not read the old
// values: a replica infers a small record from the predecessor, and reads only the summary of a large one.
func TestSizesMatchModel(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	fs := vfs.NewCrashableMem()
	coordinator, replica := openWithVerifiedLeaves(t), openTestStore(t, fs, withItemCache(-1))
	replica.wantCleanRecount(t, 0)
	sizes := map[string]int64{}
	var want Usage
	inferred := 0
	for range 400 {
		k := testKey(fmt.Sprint("p\x00", rng.IntN(4)), strings.Repeat("\x00\xff", rng.IntN(4)))
		w := coordinator.newWrite(strings.Repeat("v", []int{0, 10, 1000, 20_000}[rng.IntN(4)]))
		size := int64(len(k.Partition) + len(k.Sort) + len(w.Value))
		if rng.IntN(5) == 0 {
			w.Value, w.Tombstone, size = nil, true, 0
		}
		r, _, err := coordinator.Put(t.Context(), PutRequest{Key: k, Policy: causal.LastWriteWins, Write: w})
		must(t, err)
		m := MergeRequest{
			Key: k, Policy: causal.LastWriteWins, State: r.State, NewWriteTimestamp: r.Version.Dot.HLC,
			PredecessorHashes: r.PredecessorHashes, Sync: true,
		}
		if replica.inferItemWithoutRead(&m, new(itemUpdate)) != nil {
			inferred++
		}
		replica.merge(t, m)
		id := string(AppendKey(nil, k))
		want.Bytes += size - sizes[id]
		sizes[id] = size
		want.Items = int64(len(sizes))
		coordinator.wantUsage(t, want)
		replica.wantUsage(t, want)
	}
	if inferred < 100 || !replica.engine.summaries.inUse.Load() {
		t.Errorf("%d blind overwrites; summaries in use: %t", inferred, replica.engine.summaries.inUse.Load())
	}
	recovered := openTestStore(t, fs.CrashClone(vfs.CrashCloneCfg{}))
	recovered.wantUsage(t, want)
	recovered.checkMerkleLeaves(t)
}

func TestRangeUsage(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	var merges []MergeRequest
	for leaf := range 200 {
		k := Key{Bucket: 7, Token: uint64(leaf) << (64 - LeafBits), Partition: []byte("k")}
		merges = append(merges, MergeRequest{Key: k, State: s.remoteState(t, incompressible(9999))})
	}
	errs, commit := s.StartBulkMerge(t.Context(), merges)
	must(t, errors.Join(append(errs, commit.Wait(t.Context()))...))
	s.put(t, bucketKey(8, "k", ""), s.newWrite("sibling 1"))
	s.put(t, bucketKey(8, "k", ""), s.newWrite("sibling 2"))
	for r, want := range map[LeafRange]Usage{
		{Bucket: 7, First: 10, Last: 139}:  {130, 1_300_000},
		{Bucket: 7, First: 200, Last: 999}: {},
		{Bucket: 9, Last: LeafCount - 1}:   {},
		{WholeStore: true}:                 {201, 2_000_019},
	} {
		if got, err := s.RangeUsage(r); err != nil || got != want {
			t.Errorf("%+v: got %+v, %v; want %+v", r, got, err, want)
		}
	}
	if ratio := s.DiskRatio(); ratio < 1.001 || ratio > 1.1 {
		t.Errorf("incompressible values have a disk ratio of %v", ratio)
	}
	_, err := s.DropRange(t.Context(), []uint64{7}, 0, 49, func() bool { return true }, noThrottle)
	must(t, err)
	s.wantUsage(t, Usage{150, 1_500_000})
	for i := range 100 {
		s.put(t, bucketKey(8, fmt.Sprint(i), ""), s.newWrite(strings.Repeat("v", 100_000)))
	}
	must(t, dbOf(s.engine).Flush())
	if ratio := s.DiskRatio(); ratio > 0.5 {
		t.Errorf("mostly compressible values have a disk ratio of %v", ratio)
	}
	must(t, s.DropBucket(t.Context(), 7))
	s.wantUsage(t, Usage{})
}

func TestLeafTrailer(t *testing.T) {
	now := causal.NewHLC(1_800_000_000_000, 7)
	for _, size := range []int64{uncountedBytes, -1, 0, 1, 1<<40 - 1, 1 << 40} {
		for _, at := range []causal.HLC{0, 1, 1 << trailerTimeShift, now} {
			trailer := encodeLeafTrailer(size, at)
			gotSize, gotAt := decodeLeafTrailer(trailer)
			wantSize := size
			if size < 0 || size >= 1<<40 {
				wantSize = uncountedBytes
			}
			isClose := gotAt >= at && gotAt.Millis()-at.Millis() < 9*60_000 && (gotAt == 0) == (at == 0)
			// Release 0.4 reads the whole trailer as the time, which must not be too early.
			if gotSize != wantSize || !isClose || causal.HLC(trailer) < at {
				t.Errorf("size %d at %v: trailer %x has size %d at %v", size, at, trailer, gotSize, gotAt)
			}
		}
	}
}

// A directory of release 0.4 reports an estimate until CountSizes, which is exact
// although items change while it reads them.
func TestCountSizesOfOldDirectory(t *testing.T) {
	fs := vfs.NewMem()
	s := openTestStore(t, fs)
	key := func(i int) Key { return Key{Bucket: 7, Token: uint64(i) << (64 - LeafBits), Partition: []byte("k")} }
	for i := range 100 {
		s.put(t, key(i), s.newWrite(incompressible(999)))
		must(t, s.FaultInjector().addToLeaf(t.Context(), leafID{7, uint16(i)}, sizedLeaf{bytes: uncountedBytes}))
	}
	mustClose(t, s)

	s = openTestStore(t, fs)
	if got, err := s.Usage(7); err != nil || got.Items != 100 || got.Bytes < 50_000 || got.Bytes > 150_000 {
		t.Errorf("got the estimate %+v, %v; want about 100000 bytes", got, err)
	}
	s.overwrite(t, key(0), "123456789")
	s.put(t, key(100), s.newWrite("123456789"))
	if !s.trees.HasUncountedSizes() {
		t.Error("all sizes are counted")
	}
	must(t, s.trees.CountSizes(t.Context(), func(int) error {
		s.overwrite(t, key(1), "123456789")
		must(t, s.FaultInjector().InjectLoss(t.Context(), key(2), false)) // empties the leaf
		s.put(t, key(2), s.newWrite("123456789"))
		return nil
	}))
	want := Usage{101, 97*1000 + 4*10}
	s.wantUsage(t, want)
	mustClose(t, s)

	s = openTestStore(t, fs)
	s.wantUsage(t, want)
	s.checkMerkleLeaves(t)
	if s.trees.HasUncountedSizes() {
		t.Error("sizes are uncounted after a restart")
	}
}

func TestScrubCorrectsSize(t *testing.T) {
	s := openTestStore(t, vfs.NewMem())
	k := testKey("k", "")
	s.put(t, k, s.newWrite("value"))
	must(t, s.FaultInjector().addToLeaf(t.Context(), leafIDForItem(AppendKey(nil, k)), sizedLeaf{bytes: 100}))
	s.wantUsage(t, Usage{1, 106})
	scrub := func() { s.wantCleanRecount(t, 0) }
	if invariants.Enabled {
		invariantstest.WantViolation(t, "wrong by 100 bytes", scrub)
	} else {
		scrub()
	}
	s.wantUsage(t, Usage{1, 6})
}
