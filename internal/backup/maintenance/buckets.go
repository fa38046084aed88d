package maintenance

import (
	"cmp"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
)

// BucketReport holds the restorable times of one bucket.
type BucketReport struct {
	// Bucket comes from the latest version of the cluster metadata that lists the bucket.
	Bucket
	RestorableTimes archive.Spans
}

// WasDropped reports whether the bucket has been dropped.
func (b BucketReport) WasDropped() bool { return b.DroppedAt != causal.MaxHLC }

// bucketKey identifies a bucket. It omits the RestoreStartedAt field of history.Bucket, so a bucket
// keeps the same key when data is restored into it.
type bucketKey struct {
	id      uint64
	created causal.HLC
}

// restorableTimesByBucket collects the restorable times of buckets.
type restorableTimesByBucket map[bucketKey]archive.Spans

func (t restorableTimesByBucket) add(b history.Bucket, times archive.Spans) {
	key := bucketKey{b.ID, b.Created}
	t[key] = archive.Union(slices.Concat(t[key], times)...)
}

// reports returns a report for each user bucket, sorted by name and then by creation time.
func (t restorableTimesByBucket) reports(buckets map[bucketKey]Bucket) (out []BucketReport) {
	for key, b := range buckets {
		if !b.Internal {
			out = append(out, BucketReport{b, t[key]})
		}
	}
	slices.SortFunc(out, func(a, b BucketReport) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.CreatedAt, b.CreatedAt), cmp.Compare(a.ID, b.ID))
	})
	return out
}
