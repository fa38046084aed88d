package admin

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// validateConflictQuery returns an error if q, which may be nil, names a bucket that does not exist
// or does not use last-write-wins.
func (s *activityHandler) validateConflictQuery(ctx context.Context, q *pb.ConflictQuery) error {
	if q.GetSampleBucket() == "" {
		return nil
	}
	b, err := s.buckets.Bucket(ctx, q.GetSampleBucket())
	if err == nil && b.Policy != causal.LastWriteWins {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"conflicts are recorded only for lww buckets, but bucket %s has the conflict policy %v",
			rpcerr.QuoteTruncated(b.Name), b.Policy)
	}
	return err
}

// LocalConflictCounts returns this node's conflict count for each last-write-wins bucket.
func (s *activityHandler) LocalConflictCounts() (counts []*pb.BucketConflicts) {
	for _, b := range s.view.Snapshot().Buckets() {
		if b.Policy == causal.LastWriteWins {
			counts = append(counts, &pb.BucketConflicts{Bucket: b.Name, Count: s.store.Conflicts().Count(b.ID)})
		}
	}
	return counts
}

// localConflicts returns this node's conflicts, or nil if q is nil.
func (s *activityHandler) localConflicts(q *pb.ConflictQuery) *pb.ConflictReport {
	if q == nil {
		return nil
	}
	report := &pb.ConflictReport{Buckets: s.LocalConflictCounts()}
	if b, ok := s.view.Snapshot().Bucket(q.GetSampleBucket()); ok {
		for _, c := range s.store.Conflicts().Samples(b.ID) {
			report.Samples = append(report.Samples, &pb.ConflictSample{
				Key: &pb.ItemKey{PartitionKey: c.Key.Partition, SortKey: c.Key.Sort}, Truncated: c.KeyTruncated,
				DetectedMs: c.DetectedAt.UnixMilli(), DiscardedMs: c.Discarded.HLC.Millis(),
				WinnerMs: c.Winner.HLC.Millis(),
			})
		}
	}
	return report
}
