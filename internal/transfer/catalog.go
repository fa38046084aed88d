package transfer

import (
	"fmt"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
)

// metadataCatalog implements Catalog with the current cluster metadata.
type metadataCatalog struct{ meta *metadata.Manager }

func (c metadataCatalog) BucketsInGroup(group int) []uint64 {
	var out []uint64
	for _, b := range c.meta.Snapshot().Buckets() {
		if b.ReplicationGroup == group {
			out = append(out, b.ID)
		}
	}
	slices.Sort(out)
	return out
}

func (c metadataCatalog) IsKnownBucket(id uint64) bool {
	snap := c.meta.Snapshot()
	_, exists := snap.BucketByID(id)
	return exists || snap.IsBucketDropped(id)
}

func (c metadataCatalog) Policy(bucket uint64, group int) (causal.Policy, bool, error) {
	snap := c.meta.Snapshot()
	b, exists := snap.BucketByID(bucket)
	switch {
	case !exists && snap.IsBucketDropped(bucket):
		return 0, false, nil
	case !exists:
		return 0, false, fmt.Errorf("%w: %016x", ErrUnknownBucket, bucket)
	case b.ReplicationGroup != group:
		return 0, false, fmt.Errorf(
			"%w: an item belongs to bucket %016x, which is in a different replication group (%d)",
			ErrInvalidPage, bucket, b.ReplicationGroup)
	}
	return b.Policy, true, nil
}
