package restore

import (
	"bytes"
	"context"
	"time"

	"github.com/starling-db/starling/internal/backup/history"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// maxEstimateTime limits the size estimates of one plan.
const maxEstimateTime = 5 * time.Minute

// estimateSizes estimates the sizes of the planned buckets for a dry run. A plan is useful without
// its size, so estimateSizes only logs failures, and uses at most half of the time until the deadline.
func (pl *Planner) estimateSizes(ctx context.Context, h *history.History, plans ...*Plan) {
	timeout := maxEstimateTime
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for _, p := range plans {
		if err := p.estimateSize(ctx, h); err != nil {
			pl.opts.Log.Warn("failed to estimate the size of a restore", "bucket", p.Bucket.GetName(), "error", err)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

func (p *Plan) estimateSize(ctx context.Context, h *history.History) error {
	cut, err := planSourceCut(ctx, h, p.Restore, false)
	if err != nil {
		return err
	}
	size, err := cut.EstimateBytes(ctx, func(key []byte) bool {
		k, err := storage.DecodeRangeKey(p.Restore.GetBucketId(), key)
		return err == nil && bytes.HasPrefix(k.Partition, p.Restore.GetPrefix())
	})
	if err == nil {
		p.dataBytes = &size
	}
	return err
}

// NodeBytes returns the estimated size of the restored data on the node that gets the most, if the
// bucket is placed like b. The size is rounded up to the next MiB. It is 0 if there is no estimate.
//
// largestShare is the fraction of the data that is in its largest partition, or 0 if unknown. Some
// node gets all of that partition, however many nodes there are.
func (p *Plan) NodeBytes(layout *ring.Layout, b *pb.Bucket, largestShare float64) uint64 {
	if p.dataBytes == nil {
		return 0
	}
	most := uint64(layout.MostPartitions(int(b.GetN()), b.GetDatacenters()))
	const mib = 1 << 20
	size := *p.dataBytes / uint64(layout.Partitions()) * most
	if largestShare > 0 && layout.Partitions() > 1 {
		others := (1 - largestShare) * float64(most-min(most, 1)) / float64(layout.Partitions()-1)
		size = max(size, uint64(float64(*p.dataBytes)*(largestShare+others)))
	}
	return (size/mib + 1) * mib
}

// HasSize reports whether NodeBytes has an estimate.
func (p *Plan) HasSize() bool { return p.dataBytes != nil }
