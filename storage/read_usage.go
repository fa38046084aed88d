package storage

import (
	"encoding/binary"
	"math"
	"time"
)

// Usage is an estimate of a bucket's size on this node.
type Usage struct {
	// Items includes deleted and expired items until they are purged.
	Items int64
	// Bytes is the uncompressed size of keys and values.
	Bytes int64
}

const (
	// Usage samples item sizes at usageSamplePoints evenly spaced tokens. Each sample ends after
	// maxItemsPerSample items or maxBytesPerSample bytes.
	usageSamplePoints = 8
	maxItemsPerSample = 128
	maxBytesPerSample = 512 << 10
	// maxSampleAge is how long the sample of a large bucket is used while the bucket changes.
	maxSampleAge = time.Minute
)

// sizeSample is the mean size of a bucket's items at one time. Samples are reused, because clients
// poll for usage, for example with DynamoDB's DescribeTable.
type sizeSample struct {
	meanBytes float64
	leaves    Leaf // the sum of the bucket's Merkle leaves
	taken     time.Time
}

// describes reports whether the sample is still valid for a bucket whose leaves have the given sum.
func (s sizeSample) describes(leaves Leaf, now time.Time) bool {
	if leaves == s.leaves {
		return true
	}
	isLarge := leaves.Items > usageSamplePoints*maxItemsPerSample
	change := max(leaves.Items-s.leaves.Items, s.leaves.Items-leaves.Items)
	return isLarge && change < leaves.Items/10 && now.Sub(s.taken) < maxSampleAge
}

// Usage counts a bucket's items and estimates their total size from a sample.
func (s *Store) Usage(bucket uint64) (Usage, error) {
	if err := s.engine.enterOp(); err != nil {
		return Usage{}, err
	}
	defer s.engine.ops.exit()
	leaves := s.engine.merkleLeaves.sum(bucket)
	if leaves.Items <= 0 {
		return Usage{}, nil // the count can be negative until Recount corrects the Merkle leaves
	}
	cached, _ := s.engine.merkleLeaves.sizeSamples.Load(bucket)
	sample, _ := cached.(sizeSample)
	if !sample.describes(leaves, time.Now()) {
		mean, err := sampleMeanItemSize(s.engine, bucket)
		if err != nil {
			return Usage{}, err
		}
		sample = sizeSample{meanBytes: mean, leaves: leaves, taken: time.Now()}
		s.engine.merkleLeaves.sizeSamples.Store(bucket, sample)
	}
	return Usage{Items: leaves.Items, Bytes: int64(sample.meanBytes * float64(leaves.Items))}, nil
}

func sampleMeanItemSize(e *engine, bucket uint64) (float64, error) {
	items, size := 0, 0
	end := prefixEnd(bucketPrefix(itemPrefix, bucket))
	for point := range uint64(usageSamplePoints) {
		from := binary.BigEndian.AppendUint64(bucketPrefix(itemPrefix, bucket),
			point*(math.MaxUint64/usageSamplePoints))
		seen, seenBytes := 0, 0
		err := e.forEachValueSize(from, end, func(key []byte, size int) (bool, error) {
			seen, seenBytes = seen+1, seenBytes+len(key)+size
			return seen < maxItemsPerSample && seenBytes < maxBytesPerSample, nil
		})
		if err != nil {
			return 0, err
		}
		items, size = items+seen, size+seenBytes
	}
	return float64(size) / float64(max(items, 1)), nil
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
