package storage

import (
	"math/rand/v2"
	"testing"
)

func (t *leafIndex) hasOccupiedLeaf(bucket uint64, first, last int) bool {
	return t.occupancy.anyOccupied(bucket, first, last,
		func(leaf int) bool { return t.get(leafID{bucket, uint16(leaf)}) != (Leaf{}) })
}

// The occupancy index agrees with a scan of every leaf in the range.
func TestLeafOccupancy(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	trees, occupied := newLeafIndex(), make(map[leafID]bool)
	found := 0
	for step := range 20_000 {
		k := leafID{uint64(rng.IntN(3)), uint16(rng.IntN(8 * leavesPerBlock))}
		switch {
		case step%5000 == 4999:
			trees.drop(k.bucket)
			for other := range occupied {
				if other.bucket == k.bucket {
					delete(occupied, other)
				}
			}
		case rng.IntN(20) == 0:
			trees.set(k, sizedLeaf{Leaf: Leaf{Items: int64(1 + rng.IntN(3))}})
			occupied[k] = true
		default:
			trees.set(k, sizedLeaf{})
			delete(occupied, k)
		}
		first := rng.IntN(8 * leavesPerBlock)
		last := min(first+rng.IntN(3*leavesPerBlock), 8*leavesPerBlock-1)
		want := false
		for leaf := first; leaf <= last; leaf++ {
			want = want || occupied[leafID{k.bucket, uint16(leaf)}]
		}
		if got := trees.hasOccupiedLeaf(k.bucket, first, last); got != want {
			t.Fatalf("step %d, bucket %d, leaves %d to %d: %v, want %v", step, k.bucket, first, last, got, want)
		}
		if want {
			found++
		}
	}
	if found < 1000 || found > 19_000 {
		t.Errorf("%d of 20,000 ranges held something", found)
	}
}

// Only 16 of 256 partitions have items, as on a node of a large cluster.
func BenchmarkLeafOccupancy(b *testing.B) {
	trees := newLeafIndex()
	for leaf := range 16 {
		trees.set(leafID{1, uint16(leaf * 256)}, sizedLeaf{Leaf: Leaf{Items: 1}})
	}
	for b.Loop() {
		for first := 0; first < LeafCount; first += 256 {
			trees.hasOccupiedLeaf(1, first, first+255)
		}
	}
}
