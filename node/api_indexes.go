package node

import (
	"context"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/index"
	"github.com/starling-db/starling/ring"
)

// LinearizableIndexCandidates returns the candidates for a linearizable query of the entries in r, which
// must belong to one partition key. It checks no permission.
func (b *APIBackend) LinearizableIndexCandidates(
	ctx context.Context, bucket *metadata.Bucket, ix *metadata.Index, partitionKey []byte, r index.Range, limit int,
) (coordinator.LinearizableCandidates, error) {
	return b.node.coordinator.LinearizableIndexCandidates(ctx, coordinator.IndexRequest{
		Bucket: bucket.ID, Group: bucket.ReplicationGroup, Index: ix.ID,
		Token: new(ring.TokenOf(bucket.ID, partitionKey)), Range: r, Limit: limit,
	})
}
