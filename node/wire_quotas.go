package node

import (
	"context"

	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/quota"
	"github.com/starling-db/starling/node/telemetry"
)

// openQuotas creates the enforcement of bucket and user quotas. The access list must be open.
func (n *Node) openQuotas() {
	n.bucketSizes = quota.NewSizes(n.view.Snapshot)
	n.userRates = quota.NewRates(n.accessControl.Manager().Quotas)
}

// addQuotaStats adds the use of each quota to a sample.
func (m metricSource) addQuotaStats(s *telemetry.Sample) {
	for _, b := range m.n.view.Snapshot().Buckets() {
		if b.MaxBytes != 0 {
			s.BucketQuotas = append(s.BucketQuotas, telemetry.BucketQuota{
				Bucket: b.Name, MaxBytes: b.MaxBytes, UsedRatio: float64(m.n.bucketSizes.Size(b.ID)) / float64(b.MaxBytes),
			})
		}
	}
	for _, use := range m.n.userRates.Uses() {
		s.UserQuotas = append(s.UserQuotas, telemetry.UserQuota{User: use.User, Limit: use.Limit, UsedRatio: use.Ratio})
	}
}

// ExemptFromRateQuota exempts the request in ctx from its user's rate quota. Handlers call it for requests
// that only delete items, since a delete may consist of a read and a write.
func (*APIBackend) ExemptFromRateQuota(ctx context.Context) { admission.ExemptFromRateQuota(ctx) }
