// Package quota enforces the size quotas of buckets ([Sizes]) and the rate quotas of users ([Rates]).
// Each node decides by itself, from measurements that are a few seconds old. No request waits for
// another node.
package quota

import (
	"context"
	"fmt"
	"strconv"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Every node asks every other node for its sizes, so large clusters measure less often.
const (
	minMeasureInterval       = 2 * time.Second
	measureIntervalPerMember = 50 * time.Millisecond
)

// Meter measures buckets in the whole cluster.
type Meter interface {
	// MeasurePartitions updates sizes, which holds the bytes in each partition by bucket ID. It keeps
	// the entries of the partitions whose owners do not respond.
	MeasurePartitions(ctx context.Context, sizes map[uint64][]uint64)
}

// Sizes tracks the sizes of the buckets that have quotas. It is safe for concurrent use.
type Sizes struct {
	snapshot func() *metadata.Snapshot
	totals   atomic.Pointer[map[uint64]uint64] // by bucket ID; nil if no bucket has a quota
}

// NewSizes returns a Sizes that reads the quotas from the current cluster metadata.
func NewSizes(snapshot func() *metadata.Snapshot) *Sizes { return &Sizes{snapshot: snapshot} }

// Run measures the buckets that have quotas until ctx is done.
func (s *Sizes) Run(ctx context.Context, meter Meter) {
	var snap *metadata.Snapshot
	var partitions map[uint64][]uint64
	for {
		if current := s.snapshot(); current != snap {
			snap, partitions = current, bucketsToMeasure(current, partitions)
		}
		if len(partitions) == 0 {
			s.totals.Store(nil)
		} else {
			meter.MeasurePartitions(ctx, partitions)
			s.totals.Store(new(sumPartitions(partitions)))
		}
		if !workers.Sleep(ctx, max(minMeasureInterval, time.Duration(len(snap.Nodes))*measureIntervalPerMember)) {
			return
		}
	}
}

// bucketsToMeasure returns an entry for each bucket with a quota, with its previous sizes if there are any.
func bucketsToMeasure(snap *metadata.Snapshot, previous map[uint64][]uint64) map[uint64][]uint64 {
	next := map[uint64][]uint64{}
	for _, b := range snap.Buckets() {
		if b.MaxBytes != 0 {
			next[b.ID] = previous[b.ID]
		}
	}
	return next
}

func sumPartitions(partitions map[uint64][]uint64) map[uint64]uint64 {
	totals := make(map[uint64]uint64, len(partitions))
	for id, sizes := range partitions {
		for _, size := range sizes {
			totals[id] += size
		}
	}
	return totals
}

// Size returns the last measured size of a bucket that has a quota, or 0.
func (s *Sizes) Size(bucketID uint64) uint64 {
	if totals := s.totals.Load(); totals != nil {
		return (*totals)[bucketID]
	}
	return 0
}

// Check returns a BUCKET_QUOTA error if a bucket has reached its quota.
func (s *Sizes) Check(bucketID uint64) error {
	size := s.Size(bucketID)
	if size == 0 {
		return nil
	}
	b, ok := s.snapshot().BucketByID(bucketID)
	if !ok || b.MaxBytes == 0 || size < b.MaxBytes || b.Restore != nil || b.IsBookkeeping() {
		return nil
	}
	return &rpcerr.Fault{
		Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_BUCKET_QUOTA,
		Message: fmt.Sprintf("bucket %s holds %d bytes and has reached its quota of %s; delete items or raise the quota",
			rpcerr.QuoteTruncated(b.Name), size, config.Bytes(b.MaxBytes)),
		Metadata: map[string]string{
			"bucket": b.Name, "size": strconv.FormatUint(size, 10), "quota": strconv.FormatUint(b.MaxBytes, 10),
		},
	}
}
