package storage

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
)

// openBenchStore opens a store on the real file system.
func openBenchStore(b *testing.B) *testStore {
	dir := b.TempDir()
	return openTestStore(b, vfs.Default, func(o *Options) {
		o.Dir, o.MemTableBytes, o.CacheBytes, o.Rand = dir, 0, 0, nil
	})
}

// BenchmarkPut writes different items from 64 writers, each waiting for its fsync.
func BenchmarkPut(b *testing.B) {
	for _, sync := range []bool{true, false} {
		b.Run(fmt.Sprintf("sync=%t", sync), func(b *testing.B) {
			s := openBenchStore(b)
			value := make([]byte, 512)
			var n atomic.Uint64
			b.ReportAllocs()
			b.SetParallelism(32) // 64 writers on two cores
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					k := testKey(strconv.FormatUint(n.Add(1), 10), "")
					_, c, err := s.Put(context.Background(),
						PutRequest{Key: k, Write: causal.Write{Value: value}, Sync: sync})
					if err == nil {
						err = c.Wait(context.Background())
					}
					if err != nil {
						b.Fatal(err)
					}
				}
			})
		})
	}
}

// BenchmarkMerge merges batches of replicated states from 64 writers, with one fsync per batch.
func BenchmarkMerge(b *testing.B) {
	for _, size := range []int{1, 32} {
		b.Run(fmt.Sprintf("batch=%d", size), func(b *testing.B) {
			s := openBenchStore(b)
			state := s.remoteState(b, string(make([]byte, 512)))
			var n atomic.Uint64
			b.ReportAllocs()
			b.SetParallelism(32)
			b.RunParallel(func(pb *testing.PB) {
				merges := make([]MergeRequest, size)
				for pb.Next() {
					for i := range merges {
						merges[i] = MergeRequest{Key: testKey(strconv.FormatUint(n.Add(1), 10), ""), State: state,
							Sync: true}
					}
					for _, err := range s.Merge(context.Background(), merges) {
						if err != nil {
							b.Fatal(err)
						}
					}
				}
			})
			b.ReportMetric(float64(b.N*size)/b.Elapsed().Seconds(), "items/s")
		})
	}
}

func BenchmarkGet(b *testing.B) {
	s := openBenchStore(b)
	const items = 10_000
	for i := range items {
		s.merge(b, MergeRequest{Key: testKey(strconv.Itoa(i), ""), State: s.remoteState(b, string(make([]byte, 512)))})
	}
	must(b, dbOf(s.engine).Flush())
	for _, hit := range []bool{true, false} {
		b.Run(fmt.Sprintf("hit=%t", hit), func(b *testing.B) {
			var n atomic.Uint64
			b.ReportAllocs()
			b.RunParallel(func(pb *testing.PB) {
				for pb.Next() {
					k := testKey(strconv.FormatUint(n.Add(1)%items, 10), "")
					if !hit {
						k.Sort = []byte("none")
					}
					if state, err := s.Get(context.Background(), k); err != nil || (len(state.Versions) == 1) != hit {
						b.Fatal(state, err)
					}
				}
			})
		})
	}
}

// BenchmarkColdKeys writes and reads a store that is much larger than its block cache, with all
// items in the last level. It interleaves writes with and without that level's Bloom filters.
func BenchmarkColdKeys(b *testing.B) {
	dir := b.TempDir()
	const items, cache = 300_000, 8 << 20
	s := openTestStore(b, vfs.Default, func(o *Options) {
		o.Dir, o.MemTableBytes, o.CacheBytes, o.Rand, o.ItemCacheBytes = dir, 32<<20, cache, nil, -1
	})
	state := s.remoteState(b, string(make([]byte, 512)))
	for i := 0; i < items; i += 1000 {
		merges := make([]MergeRequest, 1000)
		for j := range merges {
			merges[j] = MergeRequest{Key: testKey(strconv.Itoa(i+j), ""), State: state}
		}
		must(b, errors.Join(s.Merge(b.Context(), merges)...))
	}
	next := items
	flushAndCompact := func() {
		must(b, dbOf(s.engine).Flush())
		must(b, dbOf(s.engine).Compact(b.Context(), []byte{0}, []byte{255}, true))
	}
	value := make([]byte, 100)
	put := func(i int) error {
		_, _, err := s.Put(b.Context(), PutRequest{Key: testKey(strconv.Itoa(i), ""), Policy: causal.LastWriteWins,
			Write: causal.Write{Value: value}})
		return err
	}
	for _, op := range []struct {
		name string
		do   func() error
	}{
		{"put new", func() error { next++; return put(next) }},
		{"put again", func() error { return put(rand.N(items)) }},
		{"get", func() error { _, err := s.Get(b.Context(), testKey(strconv.Itoa(rand.N(items)), "")); return err }},
	} {
		for round := range 4 {
			filters := round%2 == 1
			b.Run(fmt.Sprintf("%s/filters=%t", op.name, filters), func(b *testing.B) {
				flushAndCompact()
				if s.engine.opts.CacheBytes = items; filters { // the filters are used only if they fit in the cache
					s.engine.opts.CacheBytes = cache
				}
				before := s.Metrics().CacheMisses
				b.ResetTimer()
				for range b.N {
					if err := op.do(); err != nil {
						b.Fatal(err)
					}
				}
				b.ReportMetric(float64(s.Metrics().CacheMisses-before)/float64(b.N), "blocks/op")
			})
		}
	}
}
