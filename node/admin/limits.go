package admin

import (
	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// limitUsage returns the limits of which this node has used at least half.
func (s *statusHandler) limitUsage() (out []*pb.LimitUsage) {
	add := func(kind, subject string, used, limit int64) {
		if used > 0 && 2*used >= limit {
			out = append(out, &pb.LimitUsage{Kind: kind, Subject: subject, Used: uint64(used), Limit: uint64(limit)})
		}
	}
	maxPerTarget, maxTotal := s.store.HintStore().Quotas()
	var total int64
	for _, h := range s.store.HintStore().Usage() {
		add("hint_bytes_per_target", s.view.Name(ring.NodeID(h.Target)), h.Bytes, maxPerTarget)
		total += h.Bytes
	}
	add("hint_bytes", "", total, maxTotal)
	add("archive_spool", "", int64(s.backup.Archiver.Report().GetWaitingBytes()), int64(s.cfg.ArchiveSpool))
	used, limit := s.metadataManager.Catalog().Usage()
	add("bucket_metadata", "", int64(used), int64(limit))
	snap := s.metadataManager.Snapshot()
	marks := s.store.MostRetryMarks(func(id uint64) bool {
		_, exists := snap.BucketByID(id)
		return exists
	})
	for _, b := range snap.Buckets() {
		add("retry_marks", b.Name, int64(marks[b.ID]), causal.MaxMarks)
	}
	bucket, writers := s.fullestCounter()
	if b, exists := snap.BucketByID(bucket); exists {
		add("counter_writers", b.Name, int64(writers), causal.MaxCounterWriters)
	}
	return out
}
