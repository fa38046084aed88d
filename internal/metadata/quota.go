package metadata

import (
	"context"
	"encoding/json"
	"math"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const sizeRangeMessage = "must be between 0 and 2^63-1"

// EnableQuotas returns an *UnsupportedFeatureError unless all nodes enforce quotas. After it has
// succeeded once, older nodes can no longer join.
func (m *Manager) EnableQuotas(ctx context.Context) error { return m.enableFeature(ctx, FeatureQuotas) }

// checkAndEnableQuota validates a bucket's size quota, and enables FeatureQuotas unless it is zero.
func (c *Catalog) checkAndEnableQuota(ctx context.Context, bucket string, maxBytes uint64) error {
	switch {
	case maxBytes == 0:
		return nil
	case maxBytes > math.MaxInt64:
		return &InvalidSettingError{bucket, "max_bytes", sizeRangeMessage}
	}
	return c.meta.EnableQuotas(ctx)
}

// enableCoveringQuota reports whether a quota covers indexes and streams, and then enables the feature.
// While a node runs release 0.5, a quota covers only items, so that all nodes enforce the same rule.
func (c *Catalog) enableCoveringQuota(ctx context.Context, wanted bool) (bool, error) {
	if !wanted || c.meta.Snapshot().CheckFeature(FeatureBucketLimits) != nil {
		return false, nil
	}
	return true, c.meta.enableFeature(ctx, FeatureBucketLimits)
}

// alterQuota gives b the quota in req, if there is one.
func (c *Catalog) alterQuota(ctx context.Context, b *pb.Bucket, req *pb.AlterBucketRequest) (err error) {
	if req.MaxBytes == nil {
		return nil
	}
	if err := c.meta.Snapshot().checkWithinLimit(b.GetName(), req.GetMaxBytes()); err != nil {
		return err
	}
	b.MaxBytes = req.GetMaxBytes()
	b.MaxBytesCoversAll, err = c.enableCoveringQuota(ctx, b.MaxBytes != 0)
	return err
}

// chargedName returns the value for b.ChargedTo.
func (b *Bucket) chargedName() string {
	var log struct{ Table string }
	if b.IsStreamLog() && json.Unmarshal([]byte(b.Schema), &log) == nil && log.Table != "" {
		return log.Table
	}
	return b.Name
}

// IsBookkeeping reports whether b holds transaction records, a stream log or the lease for TTL sweeps.
// Deletes depend on writes to these buckets, so neither a quota nor the disk reserve restricts them.
func (b *Bucket) IsBookkeeping() bool { return isBookkeepingName(b.Name) }

func isBookkeepingName(name string) bool {
	return name == TransactionBucket || name == TableLeaseBucket || IsStreamLogName(name)
}
