// Package budget rate-limits a node's background work: anti-entropy, watermark rounds, range
// streaming, hinted handoff, scrubbing and tombstone GC. Jobs wait on the node's Budget before each
// step. The Budget combines the configured rates with a feedback throttle that slows background
// work when the p99 latency of client requests rises.
package budget

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/workers"
)

// Settings are the limits configured by the operator.
type Settings struct {
	// Repair, Hints, Stream and Scrub are the rate limits of those jobs in bytes per second. A
	// Stream rate of 0 means unlimited and also disables the latency throttle for streaming,
	// because the operator wants rebalancing to finish quickly.
	Repair, Hints, Stream, Scrub int64
	// MaxSlowdown is the factor by which repair may increase client latency over its baseline. 0
	// disables the throttle.
	MaxSlowdown float64
	// Window reports whether anti-entropy sessions and watermark rounds may start automatically at
	// the given time. If nil, they always may.
	Window func(time.Time) bool
	Now    func() time.Time
}

// Budget holds the rate limiters for one node's background work. It is safe for concurrent use.
type Budget struct {
	settings Settings
	// Repair, Hints and Scrub limit the byte rates of the corresponding jobs.
	Repair, Hints, Scrub Rate
	Stream               *StreamLimiter

	sessionSem     chan struct{} // held while an anti-entropy session runs
	throttledNanos atomic.Int64  // total time that sessions waited in Yield

	latencyCounts [numBuckets]atomic.Uint32 // client latency histogram since the last tick
	// repairRan is set if repair work ran, for this node or a peer, since the last call to tick.
	// remoteSlow is set if a peer reported that repair is slowing down its clients.
	repairRan, peerClientsSlow atomic.Bool
	// clientsSlow is whether client latency was too high in the last sample. recentRequests is the
	// number of requests in the last tick.
	clientsSlow    atomic.Bool
	recentRequests atomic.Int64
	// adaptiveRate enforces the rate that the latency throttle has chosen. It imposes no limit
	// while the throttle is at its maximum rate, because the jobs already enforce that rate
	// themselves.
	adaptiveRate Rate

	mu       sync.Mutex
	throttle throttle
	// The sample being accumulated: its latency histogram, its length in ticks, and whether repair
	// ran during it.
	sampleCounts      [numBuckets]uint32
	sampleAgeTicks    int
	repairRanInSample bool
}

// Burst sizes in bytes, small enough that one burst does not delay clients noticeably.
const (
	maxBurstBytes      = 256 << 10
	hintsBurstBytes    = 1 << 20
	adaptiveBurstBytes = 64 << 10 // roughly one page of small items
)

// New returns a Budget that starts at the maximum repair rate.
func New(s Settings) *Budget {
	b := &Budget{
		settings: s, sessionSem: make(chan struct{}, 1),
		throttle:     throttle{maxRate: float64(s.Repair), rate: float64(s.Repair), maxSlowdown: s.MaxSlowdown},
		Repair:       newRate(s.Repair, maxBurstBytes),
		Hints:        newRate(s.Hints, hintsBurstBytes),
		Scrub:        newRate(s.Scrub, hintsBurstBytes),
		adaptiveRate: Rate{rate.NewLimiter(rate.Inf, adaptiveBurstBytes)},
	}
	b.Stream = &StreamLimiter{
		b: b, byteLimiter: newRate(s.Stream, maxBurstBytes), stepLimiter: rate.NewLimiter(rate.Inf, PageSteps),
	}
	return b
}

// Rate is a token bucket measured in bytes.
type Rate struct{ *rate.Limiter }

// newRate returns a Rate whose burst is also capped at 50 ms worth of bytes. A rate of 0 is
// unlimited.
func newRate(bytesPerSecond, burst int64) Rate {
	if bytesPerSecond == 0 {
		return Rate{rate.NewLimiter(rate.Inf, math.MaxInt)}
	}
	return Rate{rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(burst, max(bytesPerSecond/20, 1))))}
}

// Spend blocks until the given number of bytes may be transferred or ctx is done.
func (r Rate) Spend(ctx context.Context, bytes int) error {
	for bytes > 0 && r.Limit() != rate.Inf {
		n := min(bytes, r.Burst())
		if err := r.WaitN(ctx, n); err != nil {
			return err
		}
		bytes -= n
	}
	return ctx.Err()
}

// InRepairWindow reports whether anti-entropy sessions and watermark rounds may start automatically
// now.
func (b *Budget) InRepairWindow() bool {
	return b.settings.Window == nil || b.settings.Window(b.settings.Now())
}

// SessionSlot is a handle on the node's single anti-entropy slot. Only the holder's session may
// run.
type SessionSlot struct {
	b    *Budget
	held bool
}

// AcquireSlot blocks until no other anti-entropy session is running. The caller must call Release.
func (b *Budget) AcquireSlot(ctx context.Context) (*SessionSlot, error) {
	t := &SessionSlot{b: b}
	return t, t.acquire(ctx)
}

func (t *SessionSlot) acquire(ctx context.Context) error {
	select {
	case t.b.sessionSem <- struct{}{}:
		t.held = true
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release frees the slot. It is a no-op if the slot is not held.
func (t *SessionSlot) Release() {
	if t.held {
		t.b.repairRan.Store(true)
		t.held = false
		<-t.b.sessionSem
	}
}

// Yield is called by a background anti-entropy session before each step. It releases the slot,
// waits until the latency throttle admits cost bytes, and reacquires the slot. Meanwhile, a session
// that a caller is waiting for can run. cost is the size of the previous step.
func (t *SessionSlot) Yield(ctx context.Context, cost int) error {
	t.Release()
	began := t.b.settings.Now()
	err := t.b.Wait(ctx, cost)
	t.b.throttledNanos.Add(int64(max(t.b.settings.Now().Sub(began), 0)))
	if err != nil {
		return err
	}
	return t.acquire(ctx)
}

// ThrottledTime returns the total time that sessions have waited for the throttle in Yield.
func (b *Budget) ThrottledTime() time.Duration { return time.Duration(b.throttledNanos.Load()) }

// Wait blocks until the latency throttle admits cost bytes or ctx is done.
func (b *Budget) Wait(ctx context.Context, cost int) error {
	b.repairRan.Store(true)
	defer b.repairRan.Store(true) // the work continues after the wait
	return b.adaptiveRate.Spend(ctx, cost)
}

// DutyCycle paces a scan that has no rate limit. The returned function is called after each chunk
// and sleeps three times as long as the chunk took, up to a second.
func DutyCycle(ctx context.Context) func(read int) error {
	last := time.Now()
	return func(int) error {
		if !workers.Sleep(ctx, min(3*time.Since(last), time.Second)) {
			return ctx.Err()
		}
		last = time.Now()
		return nil
	}
}
