package storage

import (
	"math/rand/v2"
	"testing"
	"unsafe"
)

// The leaf index behaves like a map, and needs at most twice the size of its leaves.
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
		size := unsafe.Sizeof(occupiedLeafCounts{})
		for i := range index.shards {
			for _, b := range index.shards[i].blocks[1] {
				size += unsafe.Sizeof(b) + uintptr(cap(b.leaves))*unsafe.Sizeof(sizedLeaf{})
			}
		}
		if int64(size) > 2*int64(unsafe.Sizeof(sizedLeaf{}))*nonempty {
			t.Errorf("%d bytes for %d leaves", size, nonempty)
		}
	}
}
