//go:build unix

package storage

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/register"
)

var separationBenchItems = flag.Int("items", 60_000, "how many items of 1 KiB the stores of BenchmarkReadsApart and BenchmarkUpdatesApart have")

// populatedStore returns a store on the real disk with a minimal cache, with or without value
// separation. Every third item has been overwritten.
func populatedStore(b *testing.B, separated bool, written *vfs.DiskWriteStatsCollector) *testStore {
	b.Helper()
	dir := b.TempDir()
	fs, watch := vfs.WithDiskHealthChecks(vfs.Default, time.Hour, written, func(vfs.DiskSlowInfo) {})
	b.Cleanup(func() { _ = watch.Close() })
	s := openTestStore(b, fs, withItemCache(-1), func(o *Options) {
		o.Dir, o.MemTableBytes, o.Rand, o.valueSeparation = dir, 16<<20, nil, defaultValueSeparation
		if !separated {
			o.valueSeparation = pebble.ValueSeparationPolicy{TargetGarbageRatio: 1}
		}
	})
	for i := range *separationBenchItems {
		s.overwriteBenchItem(b, i)
	}
	s.compact(b)
	for i := 0; i < *separationBenchItems; i += 3 {
		s.overwriteBenchItem(b, i)
	}
	s.compact(b)
	return s
}

// incompressibleBytes holds incompressible bytes.
var incompressibleBytes = func() []byte {
	b := make([]byte, 4<<20)
	_, _ = io.ReadFull(seededReader(1), b)
	return b
}()

// overwriteBenchItem overwrites item i. It has little overhead, because the benchmarks measure CPU time.
func (s *testStore) overwriteBenchItem(b *testing.B, i int) {
	h, err := s.clock.Now()
	must(b, err)
	at := rand.N(len(incompressibleBytes) - 1<<10)
	version := causal.Version{Dot: causal.Dot{Actor: 1, HLC: h}, Value: incompressibleBytes[at : at+1<<10]}
	m := MergeRequest{Key: testKey(strconv.Itoa(i), ""), Policy: causal.LastWriteWins,
		State: causal.State{Versions: []causal.Version{version}}}
	must(b, errors.Join(s.Merge(b.Context(), []MergeRequest{m})...))
}

// BenchmarkReadsApart interleaves uncached reads from stores with and without value separation.
func BenchmarkReadsApart(b *testing.B) {
	var stores []*testStore
	for _, separated := range []bool{false, true} {
		stores = append(stores, populatedStore(b, separated, nil))
	}
	from := func() []byte { start, _ := TokenRangeBounds(rand.Uint64(), 0); return start }
	for _, op := range []struct {
		name string
		do   func(s *testStore) error
	}{
		{"get", func(s *testStore) error {
			_, err := s.Get(b.Context(), testKey(strconv.Itoa(rand.N(*separationBenchItems)), ""))
			return err
		}},
		{"digest", func(s *testStore) error {
			_, _, _, err := s.StartGetDigest(testKey(strconv.Itoa(rand.N(*separationBenchItems)), ""), register.Standing{})
			return err
		}},
		{"page of 100", func(s *testStore) error {
			_, _, err := s.Range(b.Context(), RangeRequest{Bucket: 7, Start: from(), LimitItems: 100})
			return err
		}},
		{"step of a scrub", func(s *testStore) error {
			_, _, _, err := s.MerkleTrees().Scrub(b.Context(),
				ScrubPosition{Bucket: 7, Leaf: 1 + rand.N(LeafCount-scrubStepLeaves)}, noDelay)
			return err
		}},
		{"usage", func(s *testStore) error { _, err := s.Usage(7); return err }},
	} {
		for round := range 6 {
			s := stores[round%2]
			b.Run(fmt.Sprintf("%s/apart=%t", op.name, round%2 == 1), func(b *testing.B) {
				before, begun := s.Metrics().CacheMisses, processCPUTime(b)
				for b.Loop() {
					if err := op.do(s); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64((processCPUTime(b)-begun).Microseconds())/float64(b.N), "cpu-µs/op")
				b.ReportMetric(float64(s.Metrics().CacheMisses-before)/float64(b.N), "blocks/op")
			})
		}
	}
}

// BenchmarkUpdatesApart interleaves random updates with and without value separation. It reports
// the flush and compaction bytes per update, the total CPU time, and the peak space amplification.
func BenchmarkUpdatesApart(b *testing.B) {
	for round := range 4 {
		b.Run(fmt.Sprintf("apart=%t", round%2 == 1), func(b *testing.B) {
			written := vfs.NewDiskWriteStatsCollector()
			s := populatedStore(b, round%2 == 1, written)
			wrote := func() (n uint64) {
				for _, stat := range written.GetStats() {
					if stat.Category != "pebble-wal" {
						n += stat.BytesWritten
					}
				}
				return n
			}
			before, begun, peakBytes := wrote(), processCPUTime(b), uint64(0)
			b.ResetTimer()
			for i := range b.N {
				s.overwriteBenchItem(b, rand.N(*separationBenchItems))
				if i%1024 == 0 {
					m := s.Metrics()
					peakBytes = max(peakBytes, m.DiskBytes-m.WALBytes)
				}
			}
			must(b, dbOf(s.engine).Flush())
			eventually(b, "compactions end", func() bool { return dbOf(s.engine).Metrics().Compact.NumInProgress == 0 })
			b.ReportMetric(float64(wrote()-before)/float64(b.N), "written-B/op")
			b.ReportMetric(float64((processCPUTime(b)-begun).Microseconds())/float64(b.N), "cpu-µs/op")
			b.ReportMetric(float64(peakBytes)/float64(*separationBenchItems*(1<<10+100)), "space")
		})
	}
}

func processCPUTime(b *testing.B) time.Duration {
	var r syscall.Rusage
	must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &r))
	return time.Duration(r.Utime.Nano() + r.Stime.Nano())
}

// BenchmarkSummaries interleaves uncached digest reads and overwrites of 128 MiB of items in stores
// with and without summaries.
func BenchmarkSummaries(b *testing.B) {
	for _, size := range []int{1 << 10, 4 << 10, 16 << 10, 256 << 10} {
		items := 128 << 20 / size
		overwrite := func(b *testing.B, s *testStore, i int) {
			_, _, err := s.Put(b.Context(), PutRequest{
				Key: testKey(strconv.Itoa(i), ""), Policy: causal.LastWriteWins,
				Write: causal.Write{Value: incompressibleBytes[rand.N(len(incompressibleBytes)-size):][:size]},
			})
			must(b, err)
		}
		digest := func(b *testing.B, s *testStore, i int) {
			_, _, _, err := s.StartGetDigest(testKey(strconv.Itoa(i), ""), register.Standing{})
			must(b, err)
		}
		var stores []*testStore
		for _, minBytes := range []int{math.MaxInt, 1} {
			s := openTestStore(b, vfs.Default, withItemCache(-1), func(o *Options) {
				o.Dir, o.CacheBytes, o.MemTableBytes = b.TempDir(), 8<<20, 16<<20
				o.valueSeparation, o.minSummarizedBytes = defaultValueSeparation, minBytes
			})
			for i := range items {
				overwrite(b, s, i)
			}
			s.compact(b)
			stores = append(stores, s)
		}
		for op, do := range []func(*testing.B, *testStore, int){digest, overwrite} {
			for round := range 4 {
				name := fmt.Sprintf("%dKiB/%s/summaries=%t", size>>10, []string{"digest", "overwrite"}[op], round%2 == 1)
				b.Run(name, func(b *testing.B) {
					begun := processCPUTime(b)
					for b.Loop() {
						do(b, stores[round%2], rand.N(items))
					}
					b.ReportMetric(float64((processCPUTime(b)-begun).Microseconds())/float64(b.N), "cpu-µs/op")
				})
			}
		}
		for _, s := range stores {
			mustClose(b, s)
		}
	}
}
