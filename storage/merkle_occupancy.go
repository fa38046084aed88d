package storage

import (
	"slices"
	"sync"
	"sync/atomic"
)

// leavesPerBlock is the number of consecutive Merkle leaves that share one counter in
// leafOccupancy. Such a group of leaves is called a block. Queries cover whole partitions, which
// usually span several blocks.
const leavesPerBlock = 64

// leafOccupancy counts nonempty Merkle leaves by bucket and block (leavesPerBlock consecutive
// leaves). During a rebalance, a node checks many times per second for data in partitions that it
// does not own; checking each leaf would be hundreds of times slower.
type leafOccupancy struct{ buckets sync.Map } // bucket ID -> *occupiedLeafCounts

// occupiedLeafCounts holds the number of nonempty leaves in each block of one bucket.
type occupiedLeafCounts [LeafCount / leavesPerBlock]atomic.Int32

// add adjusts the number of nonempty leaves in the block that contains leaf k. n is 1 if the leaf
// became nonempty, and -1 if it became empty.
func (f *leafOccupancy) add(k leafID, n int32) {
	b, ok := f.buckets.Load(k.bucket)
	if !ok {
		b, _ = f.buckets.LoadOrStore(k.bucket, new(occupiedLeafCounts))
	}
	b.(*occupiedLeafCounts)[k.leaf/leavesPerBlock].Add(n)
}

// drop removes a bucket's counters. The bucket must not change concurrently.
func (f *leafOccupancy) drop(bucket uint64) { f.buckets.Delete(bucket) }

// nonemptyBuckets returns the sorted IDs of the buckets that have a nonempty leaf.
func (f *leafOccupancy) nonemptyBuckets() (buckets []uint64) {
	f.buckets.Range(func(bucket, _ any) bool {
		if f.anyOccupied(bucket.(uint64), 0, LeafCount-1, nil) {
			buckets = append(buckets, bucket.(uint64))
		}
		return true
	})
	slices.Sort(buckets)
	return buckets
}

// anyOccupied reports whether any leaf in [first, last] is nonempty. It calls isOccupied only for
// leaves in blocks that the range covers partially.
func (f *leafOccupancy) anyOccupied(bucket uint64, first, last int, isOccupied func(leaf int) bool) (found bool) {
	f.forEachOccupiedBlock(bucket, first, last, func(first, last int) bool {
		found = last-first == leavesPerBlock-1
		for ; !found && first <= last; first++ {
			found = isOccupied(first)
		}
		return !found
	})
	return found
}

// forEachOccupiedBlock calls visit for each nonempty block of leaves that overlaps [first, last], passing
// the bounds of the overlap. It stops when visit returns false.
func (f *leafOccupancy) forEachOccupiedBlock(bucket uint64, first, last int, visit func(first, last int) bool) {
	b, ok := f.buckets.Load(bucket)
	if !ok {
		return
	}
	for end := 0; first <= last; first = end + 1 {
		end = min(first|(leavesPerBlock-1), last)
		if b.(*occupiedLeafCounts)[first/leavesPerBlock].Load() != 0 && !visit(first, end) {
			return
		}
	}
}
