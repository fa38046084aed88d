package client

import (
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// ConflictQuery selects the contents of a [ConflictReport].
type ConflictQuery struct {
	// SampleBucket names a bucket with the conflict policy lww or siblings. The report then includes
	// sample keys of that bucket, which requires the read permission on the whole bucket. If
	// SampleBucket is empty, the report contains no keys.
	SampleBucket string
}

// ConflictReport describes the conflicts in last-write-wins buckets. A conflict occurs when a write
// discards a version that it had not seen. Obtain the report from [Client.Activity].
type ConflictReport struct {
	// Buckets has an entry for each last-write-wins bucket, sorted by name.
	Buckets []BucketConflicts
	// Samples holds up to 20 recent conflicts in [ConflictQuery.SampleBucket], newest first and at
	// most one per item.
	Samples []ConflictSample
	// Missing lists the names of the nodes that did not respond.
	Missing []string
	// Siblings describes the reads that returned siblings.
	Siblings *SiblingReport
}

// SiblingReport describes the reads that returned more than one value for an item, since the nodes started.
type SiblingReport struct {
	// Buckets has an entry for each bucket that has had such a read, sorted by name.
	Buckets []BucketSiblings
	// Samples holds up to 20 recent reads in [ConflictQuery.SampleBucket], newest first and at most
	// one per item.
	Samples []SiblingSample
	// Missing lists the names of the nodes that did not respond.
	Missing []string
}

// BucketSiblings counts the reads that returned siblings in one bucket.
type BucketSiblings struct {
	// Bucket is the name of the bucket.
	Bucket string
	// Reads is the number of reads. Each item of a batch, query or scan counts as one.
	Reads uint64
	// LastRead is the time of the latest such read.
	LastRead time.Time
}

// SiblingSample describes one read that returned siblings.
type SiblingSample struct {
	// Key is the item's key. The partition key and the sort key are each limited to 256 bytes.
	Key Key
	// Truncated is true if Key is incomplete.
	Truncated bool
	// Read is the time of the read.
	Read time.Time
	// Values is the number of values that the read returned.
	Values int
}

// BucketConflicts counts the conflicts in one bucket.
type BucketConflicts struct {
	// Bucket is the name of the bucket.
	Bucket string
	// Count is the approximate number of conflicts since the nodes started. The coordinators of both
	// writes may count the same conflict.
	Count uint64
}

// ConflictSample describes one conflict.
type ConflictSample struct {
	// Key is the item's key. The partition key and the sort key are each limited to 256 bytes.
	Key Key
	// Truncated is true if Key is incomplete.
	Truncated bool
	// Detected is when a node detected the conflict.
	Detected time.Time
	// Discarded and Winner are the times at which the two versions were written.
	Discarded, Winner time.Time
}

func conflictReportFromProto(r *pb.ConflictReport) *ConflictReport {
	if r == nil {
		return nil
	}
	return &ConflictReport{
		Missing: r.Missing, Siblings: siblingReportFromProto(r.Siblings),
		Buckets: mapSlice(r.Buckets, func(b *pb.BucketConflicts) BucketConflicts {
			return BucketConflicts{Bucket: b.Bucket, Count: b.Count}
		}),
		Samples: mapSlice(r.Samples, func(s *pb.ConflictSample) ConflictSample {
			return ConflictSample{
				Key: Key{Partition: s.Key.GetPartitionKey(), Sort: s.Key.GetSortKey()}, Truncated: s.Truncated,
				Detected: time.UnixMilli(s.DetectedMs), Discarded: time.UnixMilli(s.DiscardedMs),
				Winner: time.UnixMilli(s.WinnerMs),
			}
		}),
	}
}

func siblingReportFromProto(r *pb.SiblingReport) *SiblingReport {
	if r == nil {
		return nil
	}
	return &SiblingReport{
		Missing: r.Missing,
		Buckets: mapSlice(r.Buckets, func(b *pb.BucketSiblings) BucketSiblings {
			return BucketSiblings{Bucket: b.Bucket, Reads: b.Reads, LastRead: time.UnixMilli(b.LastReadMs)}
		}),
		Samples: mapSlice(r.Samples, func(s *pb.SiblingSample) SiblingSample {
			return SiblingSample{
				Key: Key{Partition: s.Key.GetPartitionKey(), Sort: s.Key.GetSortKey()}, Truncated: s.Truncated,
				Read: time.UnixMilli(s.ReadMs), Values: int(s.Values),
			}
		}),
	}
}
