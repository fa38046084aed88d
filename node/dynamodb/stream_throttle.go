package dynamodb

import (
	"context"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/admission"
)

// While a shard lags, its writers get half of the rate at which it is published, so that it catches up. A
// shard that cannot be published at all throttles no writes: a table stays available when its stream is not.
const (
	throttleLag = 2 * time.Second
	// minRecordsForCapacity is the size of a batch whose time, within one region, depends on its records more
	// than on the number of round trips.
	minRecordsForCapacity = 200
	// remoteRateLifetime is how long the rate from the responsible node holds. Each wake-up renews it.
	remoteRateLifetime = 2 * time.Second
)

var errStreamLags = errorf(throttled, "the table's stream is behind, and accepts fewer writes until it catches up")

// measureCapacity returns the records per second that a round has shown to be possible, or 0. Across regions,
// a round that takes all pending records shows only the rate of the writes, however long it lasts.
func (p *publisher) measureCapacity(elapsed time.Duration) float64 {
	if !p.wasPageFull && (p.numPublished < minRecordsForCapacity || p.node.HasDistantMembers()) {
		return 0
	}
	return float64(p.numPublished) / max(elapsed, time.Millisecond).Seconds()
}

// ownWriteRate returns the writes per second that each node may accept while this one publishes the shard, or
// 0 for no limit.
func (w *shardWorker) ownWriteRate(now time.Time) float64 {
	w.mu.Lock()
	lag, capacity := w.lagLocked(now), w.capacity
	w.mu.Unlock()
	if lag < throttleLag || w.isStalled(now) {
		return 0
	}
	return capacity / 2 / float64(max(1, len(w.node.Metadata().Members())))
}

// writeThrottle limits this node's writes to one shard. The zero value has no limit.
type writeThrottle struct {
	mu         sync.Mutex
	remoteRate float64
	remoteAt   time.Time
	limiter    *rate.Limiter // nil while there is no limit
}

func (t *writeThrottle) setRemoteRate(perSecond float64, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.remoteRate, t.remoteAt = perSecond, now
}

// limiterAt returns nil if writes are not limited. ownRate takes precedence over that of another node.
func (t *writeThrottle) limiterAt(now time.Time, ownRate float64) *rate.Limiter {
	t.mu.Lock()
	defer t.mu.Unlock()
	limit := rate.Limit(ownRate)
	if limit == 0 && now.Sub(t.remoteAt) < remoteRateLifetime {
		limit = rate.Limit(t.remoteRate)
	}
	switch {
	case !(limit > 0):
		t.limiter = nil
	case t.limiter == nil:
		t.limiter = rate.NewLimiter(limit, 1)
	default:
		t.limiter.SetLimitAt(now, limit)
	}
	return t.limiter
}

// throttleForStreams delays writes to shards that lag. It fails if they would have to wait too long.
func (a *api) throttleForStreams(ctx context.Context, writes ...*itemWrite) error {
	var delay time.Duration
	isFirst := true
	now := time.Now()
	for _, write := range writes {
		w := a.workerFor(write.target)
		if w == nil || write.kind == kindConditionCheck {
			continue
		}
		limiter := w.throttle.limiterAt(now, w.ownWriteRate(now))
		if limiter == nil {
			continue
		}
		r := limiter.ReserveN(now, 1)
		// A transaction waits only for its first write, or a large one might never be accepted. Later writes
		// make up for the rest.
		if isFirst {
			delay, isFirst = r.DelayFrom(now), false
		}
		if delay > a.node.Config.RequestTimeout/4 {
			r.CancelAt(now)
			return errStreamLags
		}
	}
	if delay == 0 {
		return nil
	}
	admission.ReleaseAdaptivePermit(ctx)
	if !workers.Sleep(ctx, delay) {
		return errStreamLags
	}
	return nil
}
