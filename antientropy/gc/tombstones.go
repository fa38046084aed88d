// Package gc reclaims the space of deleted data. Purger removes a tombstone once watermark rounds
// have proved that every owner has seen it, and discards expired values that cannot wait for a round.
// BucketReaper deletes dropped buckets.
package gc

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// PurgerOptions holds the dependencies of a Purger. All are required.
type PurgerOptions struct {
	Store      *storage.Store
	Metadata   *metadata.Manager
	Clock      *causal.Clock
	ClockGuard ClockGuard
	// ClockCorroborated reports whether the other members agree with this node's wall clock.
	ClockCorroborated func() bool
	// Alive reports whether a member is up.
	Alive func(ring.NodeID) bool
	// NearQuota returns the IDs of the buckets whose expired values take up a quota that is running out.
	NearQuota func() map[uint64]bool
	// HasQuota reports whether a bucket counts toward any quota.
	HasQuota func(bucket uint64) bool
	// RepairInterval is the time between watermark rounds, or zero if they are off.
	RepairInterval time.Duration
	RequestTimeout time.Duration
	Logger         *slog.Logger
}

// Purger purges tombstones, old causal history and expired values below the GC thresholds.
type Purger struct {
	opts PurgerOptions
	// outageStart is when Run first found a member down, or zero if all are up.
	outageStart time.Time
	// nextKeyCount is the earliest time at which Run counts expired keys again.
	nextKeyCount time.Time
	// wake signals Run to start a pass. It has capacity 1.
	wake chan struct{}

	mu         sync.Mutex
	totalStats storage.PurgeStats // item counts summed over all passes since startup
}

// NewPurger returns a Purger that is idle until Run is called.
func NewPurger(opts PurgerOptions) *Purger {
	return &Purger{opts: opts, wake: make(chan struct{}, 1)}
}

// TriggerPurge asks Run to make a garbage collection pass. It does not block.
func (p *Purger) TriggerPurge() { workers.Notify(p.wake) }

// Stats returns two item counts since startup. purged counts the items that were rewritten or
// removed. removed counts only the items that were removed entirely.
func (p *Purger) Stats() (purged, removed uint64) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return uint64(p.totalStats.PurgedItems), uint64(p.totalStats.RemovedItems)
}

// Run makes a garbage collection pass over the store after each call to TriggerPurge, until ctx is
// done. Between passes, it discards expired values. After an upgrade, it also builds the store's
// purge queue.
func (p *Purger) Run(ctx context.Context) {
	var migration sync.WaitGroup
	defer migration.Wait()
	migration.Go(func() { p.migrate(ctx) })
	ticker := time.NewTicker(discardInterval)
	defer ticker.Stop()
	wasFailing := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.wake:
			p.purge(ctx)
			p.nextKeyCount = time.Time{}
		case <-ticker.C:
			err := p.discardExpired(ctx)
			err = errors.Join(err, p.countExpiredKeys(ctx))
			if err != nil && !wasFailing && ctx.Err() == nil {
				retrylog.Warn(p.opts.Logger, "failed to discard expired values; will retry", "error", err)
			}
			wasFailing = err != nil
		}
	}
}

func (p *Purger) purge(ctx context.Context) {
	buckets := func(bucket uint64) (int, causal.Policy) {
		if b, ok := p.liveBucket(bucket); ok {
			return b.ReplicationGroup, b.Policy
		}
		return 0, 0
	}
	result, err := p.opts.Store.Purger().Purge(ctx, buckets, newPassPacer(ctx))
	p.mu.Lock()
	p.totalStats.PurgedItems += result.PurgedItems
	p.totalStats.RemovedItems += result.RemovedItems
	p.mu.Unlock()
	switch {
	case ctx.Err() != nil:
	case err != nil:
		p.opts.Logger.Warn("tombstone garbage collection was interrupted", "error", err)
	case result.PurgedItems > 0:
		p.opts.Logger.Info("purged tombstones",
			"items", result.PurgedItems, "removed", result.RemovedItems)
	}
}

// liveBucket returns a bucket, or false if it is unknown or dropped.
func (p *Purger) liveBucket(id uint64) (*metadata.Bucket, bool) {
	snap := p.opts.Metadata.Snapshot()
	b, ok := snap.BucketByID(id)
	return b, ok && !snap.IsBucketDropped(id)
}

// pacedPassDuration is how long a pass pauses between batches. A longer pass has a backlog and runs
// without pauses, so that pacing cannot hold the purge rate below the rate of deletes.
const pacedPassDuration = 20 * time.Second

func newPassPacer(ctx context.Context) func(bytes int) error {
	start := time.Now()
	pause := budget.NewScanPacer(ctx)
	return func(bytes int) error {
		if time.Since(start) >= pacedPassDuration {
			return ctx.Err()
		}
		return pause(bytes)
	}
}

// migrationBackoff spaces out the attempts, because each one scans the store if the disk is full.
var migrationBackoff = backoff.Policy{Min: time.Minute, Max: 15 * time.Minute}

// migrate builds the purge queue if it is incomplete.
func (p *Purger) migrate(ctx context.Context) {
	if !p.opts.Store.Purger().Backlog().Migrating {
		return
	}
	p.opts.Logger.Info("building the purge queue")
	for attempt := 0; ctx.Err() == nil; attempt++ {
		err := p.opts.Store.Purger().Migrate(ctx, budget.NewScanPacer(ctx))
		if err == nil {
			p.opts.Logger.Info("built the purge queue")
			return
		}
		if ctx.Err() == nil {
			retrylog.Warn(p.opts.Logger, "failed to build the purge queue; will retry", "error", err)
			workers.Sleep(ctx, migrationBackoff.Delay(attempt))
		}
	}
}
