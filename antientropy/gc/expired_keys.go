package gc

import (
	"context"
	"maps"
	"slices"
	"time"
)

const (
	// minKeyCountPause is the least time between two counts of expired keys, unless a purge intervenes.
	minKeyCountPause = 20 * time.Second
	// keyCountPauseFactor limits the counts to about a tenth of the time.
	keyCountPauseFactor = 10
)

// countExpiredKeys measures the keys that must not count toward a quota that is running out.
func (p *Purger) countExpiredKeys(ctx context.Context) error {
	start := time.Now()
	if start.Before(p.nextKeyCount) {
		return nil
	}
	// A bucket may be below its quota only because of the last count, so it stays for as long as it has
	// both such keys and a quota.
	store := p.opts.Store.Purger()
	buckets := slices.AppendSeq(slices.Collect(maps.Keys(p.opts.NearQuota())), maps.Keys(store.ExpiredKeys()))
	if len(buckets) == 0 {
		return nil
	}
	buckets = slices.DeleteFunc(buckets, func(id uint64) bool { return !p.opts.HasQuota(id) })
	slices.Sort(buckets)
	err := store.CountExpiredKeys(ctx, slices.Compact(buckets), p.opts.Clock.PeekVerified(), newPassPacer(ctx))
	p.nextKeyCount = time.Now().Add(max(minKeyCountPause, keyCountPauseFactor*time.Since(start)))
	return err
}
