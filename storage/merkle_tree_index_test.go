package storage

import (
	"math/rand/v2"
	"runtime"
	"testing"
)

// The leaf index behaves like a map.
func TestLeafIndex(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for _, steps := range []int{8_000, 80_000} {
		index := newLeafIndex()
		want := make([]Leaf, LeafCount)
		for range steps {
			leaf := rng.IntN(LeafCount)
			want[leaf] = Leaf{Items: rng.Int64N(8)}
			index.set(leafID{1, uint16(leaf)}, sizedLeaf{Leaf: want[leaf]})
		}
		var items, nonempty int64
		for leaf, l := range want {
			var sum [1]Leaf
			index.sumLeavesInto(sum[:], 1, leaf)
			if got := index.get(leafID{1, uint16(leaf)}); got != l || sum[0] != l {
				t.Fatalf("leaf %d: got %v and the sum %v, want %v", leaf, got, sum[0], l)
			}
			items += l.Items
			nonempty += min(l.Items, 1)
		}
		if got := index.sum(1).Items; got != items {
			t.Errorf("%d items, want %d", got, items)
		}
	}
}

// The test measures the heap, so that the allocator's rounding counts and a larger leaf cannot raise the limit.
func TestLeafMemory(t *testing.T) {
	liveHeap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.GC() // empties the pools
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	order := rand.New(rand.NewPCG(1, 2)).Perm(LeafCount)
	for _, c := range []struct{ buckets, filled, kept, maxBytesPerLeaf int }{
		{40, 2000, 2000, 48}, {20, 6550, 6550, 40}, {10, 30_000, 6550, 44}, {2, LeafCount, LeafCount, 34},
	} {
		index := newLeafIndex()
		before := liveHeap()
		for bucket := range uint64(c.buckets) {
			for _, leaf := range order[:c.filled] {
				index.set(leafID{bucket, uint16(leaf)}, sizedLeaf{Leaf: Leaf{Items: 1}})
			}
			for _, leaf := range order[c.kept:c.filled] {
				index.set(leafID{bucket, uint16(leaf)}, sizedLeaf{})
			}
		}
		used := liveHeap() - before
		perLeaf := float64(used) / float64(c.buckets*c.kept)
		t.Logf("%+v: %.1f bytes per leaf", c, perLeaf)
		if perLeaf > float64(c.maxBytesPerLeaf) {
			t.Errorf("%+v: the leaves take too much memory", c)
		}
		if got := index.memoryBytes(); got < used*9/10 || got > used*11/10 {
			t.Errorf("%+v: the index reports %d bytes, but takes %d", c, got, used)
		}
		for bucket := range uint64(c.buckets) {
			index.drop(bucket)
		}
		if got := index.memoryBytes(); got != 0 {
			t.Errorf("%+v: the index reports %d bytes after the drops", c, got)
		}
	}
	runtime.KeepAlive(order)
}
