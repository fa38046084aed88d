package admin

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// validateConflictQuery returns an error if q, which may be nil, names a bucket that does not exist
// or whose conflict policy neither discards writes nor returns siblings.
func (s *activityHandler) validateConflictQuery(ctx context.Context, q *pb.ConflictQuery) error {
	if q.GetSampleBucket() == "" {
		return nil
	}
	b, err := s.buckets.Bucket(ctx, q.GetSampleBucket())
	if err == nil && b.Policy != causal.LastWriteWins && b.Policy != causal.Siblings {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"conflicts are recorded only for lww and siblings buckets, but bucket %s has the conflict policy %v",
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

// LocalSiblingCounts returns an entry for each bucket in which this node has returned siblings.
func (s *activityHandler) LocalSiblingCounts() (counts []*pb.BucketSiblings) {
	log := s.store.SiblingReads()
	for _, b := range s.view.Snapshot().Buckets() {
		if samples := log.Samples(b.ID); len(samples) > 0 {
			counts = append(counts, &pb.BucketSiblings{
				Bucket: b.Name, Reads: log.Count(b.ID), LastReadMs: samples[len(samples)-1].DetectedAt.UnixMilli(),
			})
		}
	}
	return counts
}

// localConflicts returns this node's conflicts, or nil if q is nil.
func (s *activityHandler) localConflicts(q *pb.ConflictQuery) *pb.ConflictReport {
	if q == nil {
		return nil
	}
	report := &pb.ConflictReport{
		Buckets: s.LocalConflictCounts(), Siblings: &pb.SiblingReport{Buckets: s.LocalSiblingCounts()},
	}
	if b, ok := s.view.Snapshot().Bucket(q.GetSampleBucket()); ok {
		for _, c := range s.store.Conflicts().Samples(b.ID) {
			report.Samples = append(report.Samples, &pb.ConflictSample{
				Key: &pb.ItemKey{PartitionKey: c.Key.Partition, SortKey: c.Key.Sort}, Truncated: c.KeyTruncated,
				DetectedMs: c.DetectedAt.UnixMilli(), DiscardedMs: c.Discarded.HLC.Millis(),
				WinnerMs: c.Winner.HLC.Millis(),
			})
		}
		for _, c := range slices.Backward(s.store.SiblingReads().Samples(b.ID)) {
			report.Siblings.Samples = append(report.Siblings.Samples, &pb.SiblingSample{
				Key: &pb.ItemKey{PartitionKey: c.Key.Partition, SortKey: c.Key.Sort}, Truncated: c.KeyTruncated,
				ReadMs: c.DetectedAt.UnixMilli(), Values: uint32(c.Values),
			})
		}
	}
	return report
}
