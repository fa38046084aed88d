package metadata

import (
	"cmp"
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A bucket cannot have more replicas than the cluster has members. If that alone lowers its N, the bucket
// records the N that it would have had, and the planner raises N as members join. Release 0.8 keeps and
// forwards the record without reading it, so it needs no feature level.

// fitReplicas returns N and WantedN for a new bucket without replicas per datacenter. in.WantedN counts
// only if the caller has already lowered in.N to the number of members.
func fitReplicas(in *pb.Bucket, members int) (n, wanted uint32) {
	n = cmp.Or(in.GetN(), uint32(min(DefaultReplicas, members)))
	wanted = cmp.Or(in.GetN(), DefaultReplicas)
	if int64(n) == int64(members) {
		wanted = max(wanted, min(in.GetWantedN(), MaxReplicas))
	}
	if wanted == n && n >= DefaultReplicas {
		return n, 0
	}
	return n, wanted
}

// inheritWantedN lets a new stream log, which is created with its table's N, grow with that table.
func (s *Snapshot) inheritWantedN(b *pb.Bucket) {
	name := (&Bucket{Name: b.GetName(), Schema: string(b.GetSchema())}).chargedName()
	if table, ok := s.Bucket(name); ok && name != b.GetName() && table.N == int(b.GetN()) {
		b.WantedN = uint32(table.WantedN)
	}
}

// KeepReplicas records that an operator has chosen b's current N, so that the cluster does not raise it.
// Errors include ErrUnknownBucket and *MajorityError.
func (c *Catalog) KeepReplicas(ctx context.Context, b *Bucket) error {
	release, err := c.beginBucketOp(ctx, opAlter, b.Name)
	if err != nil {
		return err
	}
	defer release()
	_, err = retryIfSuperseded(func() (*Bucket, error) {
		existing := c.entry(b.Name)
		if existing.GetDropped() || existing.GetBucket().GetId() != b.ID {
			return nil, fmt.Errorf("bucket %q: %w", b.Name, ErrUnknownBucket)
		}
		at, err := c.meta.opts.Clock.NowAfter(causal.HLC(existing.GetBucket().GetAlteredHlc()))
		if err != nil {
			return nil, fmt.Errorf("failed to alter bucket %q: %w", b.Name, err)
		}
		next := proto.CloneOf(existing)
		next.Bucket.WantedN, next.Bucket.AlteredHlc = uint32(b.N), uint64(at)
		return c.commitChange(ctx, opAlter, existing, next)
	})
	return err
}
