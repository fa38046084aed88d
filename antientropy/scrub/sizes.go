package scrub

import (
	"context"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
)

// RunSizeCount counts the sizes of the items that a release up to 0.4 wrote, and then returns. It
// runs even if scrubbing is disabled.
func (s *Scrubber) RunSizeCount(ctx context.Context) {
	trees := s.opts.Store.MerkleTrees()
	if !trees.HasUncountedSizes() {
		return
	}
	s.opts.Logger.Info("counting the sizes of buckets")
	for ctx.Err() == nil {
		err := trees.CountSizes(ctx, budget.NewScanPacer(ctx))
		if err == nil {
			s.opts.Logger.Info("counted the sizes of buckets")
			return
		}
		if ctx.Err() == nil {
			s.opts.Logger.Warn("failed to count the sizes of buckets; will retry", "error", err)
			workers.Sleep(ctx, scrubRetryDelay)
		}
	}
}
