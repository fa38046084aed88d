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
		if use, ok := m.n.bucketSizes.Tightest(b.ID); ok {
			s.BucketQuotas = append(s.BucketQuotas, telemetry.BucketQuota{
				Bucket: b.Name, MaxBytes: use.MaxBytes, UsedRatio: use.Ratio(),
			})
		}
	}
	for _, use := range m.n.userRates.Uses() {
		s.UserQuotas = append(s.UserQuotas, telemetry.UserQuota{
			User: use.User, Limit: use.Limit, UsedRatio: use.Ratio, Charged: use.Charged,
		})
	}
}

// WithoutRateQuota returns a context whose calls do not count toward the user's rate quota. Handlers use
// it for calls that serve several requests.
func (*APIBackend) WithoutRateQuota(ctx context.Context) context.Context {
	return admission.WithoutRateQuota(ctx)
}

// WithPacing returns a context whose calls are charged and delayed like one delete. A delete may consist
// of a read and a write.
func (*APIBackend) WithPacing(ctx context.Context) context.Context { return admission.WithPacing(ctx) }

// AdmitRate charges the given number of items and bytes to the user's rate quota, even under
// WithoutRateQuota, or fails with RATE_QUOTA.
func (b *APIBackend) AdmitRate(ctx context.Context, items, bytes int) error {
	return b.node.admission.AdmitAPIRequest(ctx, items, bytes)
}

// ChargeBytes is like AdmitRate for a request that has already taken effect.
func (b *APIBackend) ChargeBytes(ctx context.Context, bytes int) {
	b.node.admission.ChargeAPIBytes(ctx, bytes)
}
