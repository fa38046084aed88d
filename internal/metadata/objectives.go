package metadata

import (
	"context"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Recovery objectives (RPO and RTO) are stored with a bucket's settings. They are informational and
// do not change the bucket's behavior.

// enableObjectivesFeature enables FeatureArchive if either recovery objective (rpo or rto, in
// milliseconds) is nonzero. Members below that feature level would discard the objectives.
func (c *Catalog) enableObjectivesFeature(ctx context.Context, rpo, rto int64) error {
	if rpo == 0 && rto == 0 {
		return nil
	}
	return c.meta.enableFeature(ctx, FeatureArchive)
}

// alterRecoveryObjectives updates b with the recovery objectives (RPO and RTO) that req sets.
func alterRecoveryObjectives(b *pb.Bucket, req *pb.AlterBucketRequest) {
	if req.RpoMs != nil {
		b.RpoMs = req.GetRpoMs()
	}
	if req.RtoMs != nil {
		b.RtoMs = req.GetRtoMs()
	}
}

// checkRecoveryObjectives validates b's recovery objectives, which have the same valid range as a TTL.
func checkRecoveryObjectives(b *pb.Bucket) error {
	for setting, ms := range map[string]int64{"rpo": b.GetRpoMs(), "rto": b.GetRtoMs()} {
		if ms != 0 && !causal.IsValidTTL(ms) {
			return &InvalidSettingError{b.GetName(), setting, ttlRangeMessage}
		}
	}
	return nil
}
