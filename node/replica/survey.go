package replica

import (
	"context"
	"encoding/binary"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// survey returns the entries of coordinator.SurveyIndex from the token in start.
func (r *replica) survey(
	ctx context.Context, epoch *ring.Epoch, bucket uint64, start []byte, limit int,
) (entries [][]byte, exhausted bool, err error) {
	if len(start) != 8 {
		return nil, false, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"a survey must start at a token of 8 bytes, got %d", len(start))
	}
	partitionOf := func(token uint64) (uint64, uint64) {
		first, last := epoch.PartitionRange(epoch.PartitionOf(ring.Token(token)))
		return uint64(first), uint64(last)
	}
	found, exhausted, err := r.store.Indexes().OccupiedPartitions(ctx, bucket, binary.BigEndian.Uint64(start), limit, partitionOf)
	for _, p := range found {
		occupied := coordinator.OccupiedPartition{First: ring.Token(p.First), Last: ring.Token(p.Last), Small: p.Small}
		entries = append(entries, occupied.Entry())
	}
	return entries, exhausted, err
}
