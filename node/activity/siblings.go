package activity

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage"
)

// SiblingRecorder adds the reads that return siblings to a conflict log. It is safe for concurrent use.
type SiblingRecorder struct {
	log      *storage.ConflictLog
	snapshot func() *metadata.Snapshot
	now      func() time.Time
}

// NewSiblingRecorder returns a recorder that writes to log. snapshot returns the current cluster metadata.
func NewSiblingRecorder(log *storage.ConflictLog, snapshot func() *metadata.Snapshot, now func() time.Time) *SiblingRecorder {
	return &SiblingRecorder{log, snapshot, now}
}

// RecordSiblingRead records that a read returned several values for an item. It copies key.
func (r *SiblingRecorder) RecordSiblingRead(bucket string, key *pb.ItemKey, values int) {
	// The log is keyed by ID, so that a new bucket does not show the keys of a dropped one of the same name.
	if b, ok := r.snapshot().Bucket(bucket); ok {
		r.log.Add(storage.Conflict{
			Key:        storage.Key{Bucket: b.ID, Partition: key.GetPartitionKey(), Sort: key.GetSortKey()},
			DetectedAt: r.now(), Values: values,
		})
	}
}

// siblingTotals accumulates the sibling reports of several nodes.
type siblingTotals struct {
	byBucket     map[string]*pb.BucketSiblings
	samples      []*pb.SiblingSample
	missingNodes []string // names of the nodes whose reply had no sibling report
}

func (t *siblingTotals) add(reply *peerpb.ReadActivityReply) {
	report := reply.GetConflicts().GetSiblings()
	if report == nil {
		t.missingNodes = append(t.missingNodes, reply.GetResources().GetName())
		return
	}
	if t.byBucket == nil {
		t.byBucket = make(map[string]*pb.BucketSiblings)
	}
	for _, b := range report.GetBuckets() {
		sum := t.byBucket[b.GetBucket()]
		t.byBucket[b.GetBucket()] = &pb.BucketSiblings{
			Bucket: b.GetBucket(), Reads: sum.GetReads() + b.GetReads(),
			LastReadMs: max(sum.GetLastReadMs(), b.GetLastReadMs()),
		}
	}
	t.samples = append(t.samples, report.GetSamples()...)
}

func (t *siblingTotals) report(unresponsive []string) *pb.SiblingReport {
	return &pb.SiblingReport{
		Buckets: slices.SortedFunc(maps.Values(t.byBucket),
			func(a, b *pb.BucketSiblings) int { return cmp.Compare(a.GetBucket(), b.GetBucket()) }),
		Samples: newestPerItem(t.samples, (*pb.SiblingSample).GetReadMs),
		Missing: sortedNames(unresponsive, t.missingNodes),
	}
}
