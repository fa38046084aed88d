package storage

import (
	"context"
	"encoding/binary"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// A partition is small if a bucket's records in it stay within these limits.
const (
	SmallPartitionItems = 32
	SmallPartitionBytes = 32 << 10
)

// OccupiedPartition is the token range of a partition in which a bucket has records.
type OccupiedPartition struct {
	First, Last uint64
	Small       bool
}

// OccupiedPartitions lists up to limit partitions in which the bucket has records with a token of at
// least from, and reports whether the list is complete. Tombstones and damaged records count.
// partitionOf returns the token range of the partition that contains a token.
//
// It seeks among the records instead of consulting the Merkle leaves, which omit damaged records.
func (is *IndexStore) OccupiedPartitions(
	ctx context.Context, bucket, from uint64, limit int, partitionOf func(token uint64) (first, last uint64),
) (found []OccupiedPartition, exhausted bool, err error) {
	if err := is.engine.enterOp(); err != nil {
		return nil, false, err
	}
	defer is.engine.ops.exit()
	for len(found) < limit {
		p, ok, err := is.nextOccupiedPartition(ctx, bucket, from, partitionOf)
		if err != nil || !ok {
			return found, true, err
		}
		found = append(found, p)
		if p.Last == math.MaxUint64 {
			return found, true, nil
		}
		from = p.Last + 1
	}
	return found, false, nil
}

func (is *IndexStore) nextOccupiedPartition(
	ctx context.Context, bucket, from uint64, partitionOf func(uint64) (first, last uint64),
) (p OccupiedPartition, ok bool, err error) {
	lower := binary.BigEndian.AppendUint64(bucketPrefix(itemPrefix, bucket), from)
	upper := prefixEnd(bucketPrefix(itemPrefix, bucket))
	var items, size int
	err = walk(ctx, is.engine, dbOf(is.engine), lower, upper, false, func(it *pebble.Iterator) (bool, error) {
		var padded [8]byte // a corrupt key can be shorter than a token
		copy(padded[:], it.Key()[bucketPrefixSize:])
		token := binary.BigEndian.Uint64(padded[:])
		if items == 0 {
			p.First, p.Last = partitionOf(token)
		}
		if token > p.Last {
			return false, nil
		}
		value := it.LazyValue()
		items++
		size += len(it.Key()) + value.Len()
		p.Small = items <= SmallPartitionItems && size <= SmallPartitionBytes
		return p.Small, ctx.Err()
	})
	return p, items > 0, err
}
