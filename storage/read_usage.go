package storage

import "math"

// Usage is the size of a bucket, or of a part of it, on this node.
type Usage struct {
	// Items includes deleted and expired items until they are purged.
	Items int64
	// Bytes is the logical size: the length of the partition key, the sort key and the values of
	// each item that is not deleted, without compression or metadata. An expired value counts until
	// it is removed. Bytes is exact, except while MerkleTrees.HasUncountedSizes.
	Bytes int64
}

// Plus returns the sum of u and o.
func (u Usage) Plus(o Usage) Usage { return Usage{u.Items + o.Items, u.Bytes + o.Bytes} }

// Usage returns the size of a bucket. It reads no items.
func (s *Store) Usage(bucket uint64) (Usage, error) {
	return s.RangeUsage(LeafRange{Bucket: bucket, Last: LeafCount - 1})
}

// RangeUsage returns the size of the items in a range of Merkle leaves (see LeafOf), or in the whole
// store. It reads no items, and takes time in proportion to the nonempty leaves in the range.
func (s *Store) RangeUsage(r LeafRange) (total Usage, err error) {
	if err := s.engine.enterOp(); err != nil {
		return Usage{}, err
	}
	defer s.engine.ops.exit()
	if !r.WholeStore {
		return s.engine.usage(r.Bucket, r.First, r.Last)
	}
	for _, bucket := range s.engine.merkleLeaves.occupancy.nonemptyBuckets() {
		u, err := s.engine.usage(bucket, 0, LeafCount-1)
		if err != nil {
			return Usage{}, err
		}
		total = total.Plus(u)
	}
	return total, nil
}

// usage returns the size of a bucket's leaves first through last. For uncounted leaves, it
// substitutes their share of the bytes on disk.
func (e *engine) usage(bucket uint64, first, last int) (Usage, error) {
	sum := e.merkleLeaves.sumSizes(bucket, first, last)
	u := Usage{Items: sum.items, Bytes: sum.countedBytes}
	if sum.uncountedItems == 0 {
		return u, nil
	}
	span := LeafRange{Bucket: bucket, First: sum.firstUncounted, Last: sum.lastUncounted}
	lower, upper := span.bounds(itemPrefix)
	onDisk, err := dbOf(e).EstimateDiskUsage(lower, upper)
	if err != nil {
		return Usage{}, e.readError(lower, err)
	}
	itemsInSpan := max(e.merkleLeaves.sumSizes(bucket, span.First, span.Last).items, sum.uncountedItems)
	u.Bytes += int64(float64(onDisk) * float64(sum.uncountedItems) / float64(itemsInSpan))
	return u, nil
}

// minBytesForDiskRatio is the logical size below which fixed overheads would dominate DiskRatio.
const minBytesForDiskRatio = 1 << 20

// DiskRatio returns the bytes on disk for each logical byte (see Usage) of this node. Compression
// lowers the ratio. Metadata, tombstones, indexes, hints and garbage that awaits compaction raise it.
// It is 1 if the store is closed or holds too little to tell.
func (s *Store) DiskRatio() float64 {
	logical, err := s.RangeUsage(LeafRange{WholeStore: true})
	if err != nil || logical.Bytes < minBytesForDiskRatio {
		return 1
	}
	onDisk := s.Metrics().LiveBytes
	if onDisk == 0 {
		return 1
	}
	return float64(onDisk) / float64(logical.Bytes)
}

// Buckets returns the sorted IDs of the buckets that have an item or a nonempty Merkle leaf.
func (s *Store) Buckets() ([]uint64, error) {
	if err := s.engine.enterOp(); err != nil {
		return nil, err
	}
	defer s.engine.ops.exit()
	// Read the leaves before checking for quarantined items. Quarantining moves an item from its
	// leaf to the quarantine index, so the opposite order could miss the item in both places.
	leaves := s.engine.merkleLeaves.occupancy.nonemptyBuckets()
	if covered, err := s.trees.leavesCoverAllItems(); err != nil || covered {
		return leaves, err
	}
	var out []uint64
	for from := uint64(0); ; from++ {
		bucket, found, err := s.trees.nextBucket(from)
		if err != nil || !found {
			return out, err
		}
		if out = append(out, bucket); bucket == math.MaxUint64 {
			return out, nil
		}
		from = bucket
	}
}
