package metadata

import (
	"context"
	"math"
)

// EnableQuotas returns an *UnsupportedFeatureError unless all nodes enforce quotas. After it has
// succeeded once, older nodes can no longer join.
func (m *Manager) EnableQuotas(ctx context.Context) error { return m.enableFeature(ctx, FeatureQuotas) }

// checkAndEnableQuota validates a bucket's size quota, and enables FeatureQuotas unless it is zero.
func (c *Catalog) checkAndEnableQuota(ctx context.Context, bucket string, maxBytes uint64) error {
	switch {
	case maxBytes == 0:
		return nil
	case maxBytes > math.MaxInt64:
		return &InvalidSettingError{bucket, "max_bytes", "must be between 0 and 2^63-1"}
	}
	return c.meta.EnableQuotas(ctx)
}

// IsBookkeeping reports whether b holds transaction records, a stream log or the lease for TTL sweeps.
// Deletes depend on writes to these buckets, so neither a quota nor the disk reserve restricts them.
func (b *Bucket) IsBookkeeping() bool {
	return b.Name == TransactionBucket || b.Name == TableLeaseBucket || b.IsStreamLog()
}
