package node

import (
	"context"
	"errors"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// OwnExpiringKeys reads up to limit entries of this node's copy of bucket.ExpiryIndex, and returns the
// keys of the items whose first owner is this node. last is the entry to resume after, or nil at the end
// of r. It finds nothing until the index is built, and checks no permission.
func (b *APIBackend) OwnExpiringKeys(
	ctx context.Context, bucket *metadata.Bucket, r index.Range, limit int,
) (rangeKeys [][]byte, last []byte, err error) {
	id := storage.IndexID{Bucket: bucket.ID, Index: bucket.ExpiryIndex.ID}
	entries, exhausted, err := b.node.store.Indexes().Entries(ctx, id, r, limit)
	if errors.Is(err, storage.ErrIndexNotBuilt) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	epoch := b.node.Epoch()
	group := epoch.Column(bucket.ID, bucket.ReplicationGroup)
	for _, entry := range entries {
		_, rangeKey, _ := bucket.ExpiryIndex.Definition.SplitEntry(entry)
		key, err := storage.ParseItemKey(bucket.ID, rangeKey)
		if err != nil {
			return nil, nil, err
		}
		owners := epoch.Owners(epoch.PartitionOf(ring.TokenOf(bucket.ID, key.Partition)), group)
		if len(owners) > 0 && owners[0] == b.node.id {
			rangeKeys = append(rangeKeys, rangeKey)
		}
	}
	if !exhausted {
		last = entries[len(entries)-1]
	}
	return rangeKeys, last, nil
}
