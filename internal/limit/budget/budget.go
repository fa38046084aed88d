// Package budget rate-limits a node's background work: anti-entropy, watermark rounds, range
// streaming, hinted handoff, scrubbing and tombstone GC. Jobs wait on the node's Budget before each
// unit of work. The Budget combines the configured rates with a feedback throttle that slows
// background work when the p99 latency of client requests rises. Range streaming and rebuilds have a
// pace of their own; see StreamLimiter.
package budget

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/starling-db/starling/internal/base/workers"
)

// Settings are the limits configured by the operator.
type Settings struct {
	// RepairRate, HintsRate, StreamRate and ScrubRate are the rate limits of those jobs in bytes
	// per second. A StreamRate of 0 means unlimited and also disables the latency throttle for
	// streaming, because the operator wants rebalancing to finish quickly.
	RepairRate, HintsRate, StreamRate, ScrubRate int64
	// StreamFloor is the rate below which client latency does not slow streaming and rebuilds.
	StreamFloor int64
	// MaxSlowdown is the factor by which repair may increase client latency over its baseline. 0
	// disables the throttle.
	MaxSlowdown float64
	// InRepairWindow reports whether anti-entropy sessions and watermark rounds may start
	// automatically at the given time. If it is nil, they may start at any time.
	InRepairWindow func(time.Time) bool
	Now            func() time.Time
}

// Budget holds the rate limiters for one node's background work. It is safe for concurrent use.
type Budget struct {
	settings Settings
	// Repair, Hints and Scrub limit the byte rates of the corresponding jobs.
	Repair, Hints, Scrub ByteLimiter
	Stream               *StreamLimiter

	// antiEntropySem is held while this node runs an anti-entropy session (a comparison of its
	// replicas with a peer's), so that only one runs at a time.
	antiEntropySem chan struct{}
	throttledNanos atomic.Int64 // total time that anti-entropy waited in AntiEntropySlot.Yield

	latencyCounts [numLatencyBuckets]atomic.Uint32 // client latency histogram since the last tick
	// repairRanSinceTick is set if repair work ran, for this node or a peer, since the last call to
	// tick. peerClientsSlow is set if a peer reported that repair is slowing down its clients.
	repairRanSinceTick, peerClientsSlow atomic.Bool
	// clientLatencyHigh is true if client latency was too high in the last complete sample.
	// recentRequests is the number of short requests in the last tickInterval.
	clientLatencyHigh atomic.Bool
	recentRequests    atomic.Int64
	// The volume of all client traffic (see ObserveTraffic), since the last tick and in the interval before it.
	volumeSinceTick, recentVolume atomic.Int64
	// adaptiveLimiter slows repair down to throttle.rate, which is derived from client latency.
	// While throttle.rate is at its maximum, adaptiveLimiter is unlimited, because each job's own
	// limiter already enforces the configured rate.
	adaptiveLimiter ByteLimiter

	mu       sync.Mutex
	throttle throttle
	// Client latencies are accumulated over one or more ticks (see tickInterval) into a sample,
	// which then adjusts the throttle. These fields hold the unfinished sample: its latency
	// histogram, its volume, its age in ticks, and whether repair ran during it.
	sampleHistogram   [numLatencyBuckets]uint32
	sampleVolume      int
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
		settings: s, antiEntropySem: make(chan struct{}, 1),
		throttle: throttle{maxRate: float64(s.RepairRate), rate: float64(s.RepairRate),
			maxSlowdown: s.MaxSlowdown},
		Repair:          newByteLimiter(s.RepairRate, maxBurstBytes),
		Hints:           newByteLimiter(s.HintsRate, hintsBurstBytes),
		Scrub:           newByteLimiter(s.ScrubRate, hintsBurstBytes),
		adaptiveLimiter: ByteLimiter{rate.NewLimiter(rate.Inf, adaptiveBurstBytes)},
	}
	b.Stream = newStreamLimiter(b)
	return b
}

// ByteLimiter is a token bucket measured in bytes.
type ByteLimiter struct{ *rate.Limiter }

// newByteLimiter returns a ByteLimiter with the given rate, where 0 means unlimited. Its burst size
// is the smaller of burst and the bytes allowed in 50 ms.
func newByteLimiter(bytesPerSecond, burst int64) ByteLimiter {
	if bytesPerSecond == 0 {
		return ByteLimiter{rate.NewLimiter(rate.Inf, math.MaxInt)}
	}
	return ByteLimiter{rate.NewLimiter(rate.Limit(bytesPerSecond), int(min(burst, max(bytesPerSecond/20, 1))))}
}

// WaitBytes blocks until the given number of bytes may be transferred or ctx is done.
func (r ByteLimiter) WaitBytes(ctx context.Context, bytes int) error {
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
	return b.settings.InRepairWindow == nil || b.settings.InRepairWindow(b.settings.Now())
}

// AntiEntropySlot is a handle on the lock that lets a node run only one anti-entropy session (a
// comparison with a peer) at a time.
type AntiEntropySlot struct {
	budget *Budget
	held   bool
}

// AcquireAntiEntropySlot blocks until no other anti-entropy session is running. The caller must
// call Release.
func (b *Budget) AcquireAntiEntropySlot(ctx context.Context) (*AntiEntropySlot, error) {
	t := &AntiEntropySlot{budget: b}
	return t, t.acquire(ctx)
}

func (t *AntiEntropySlot) acquire(ctx context.Context) error {
	select {
	case t.budget.antiEntropySem <- struct{}{}:
		t.held = true
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Release frees the slot. It is a no-op if the slot is not held.
func (t *AntiEntropySlot) Release() {
	if t.held {
		t.budget.repairRanSinceTick.Store(true)
		t.held = false
		<-t.budget.antiEntropySem
	}
}

// Yield pauses a background anti-entropy session to protect client latency. The session calls it
// between units of work, passing the cost of the previous unit in bytes. Yield releases the slot,
// waits until the repair rate allows that many bytes, and reacquires the slot. Releasing the slot
// lets an on-demand session run during the wait.
func (t *AntiEntropySlot) Yield(ctx context.Context, cost int) error {
	t.Release()
	began := t.budget.settings.Now()
	err := t.budget.WaitForThrottle(ctx, cost)
	t.budget.throttledNanos.Add(int64(max(t.budget.settings.Now().Sub(began), 0)))
	if err != nil {
		return err
	}
	return t.acquire(ctx)
}

// YieldForRebuild is Yield for a session that rebuilds replicas. It waits for the stream limiter
// instead of the repair throttle. cost is that of the next request, without its items.
func (t *AntiEntropySlot) YieldForRebuild(ctx context.Context, cost int) error {
	t.Release()
	if err := t.budget.Stream.WaitForRequest(ctx, cost); err != nil {
		return err
	}
	return t.acquire(ctx)
}

// ThrottledTime returns the total time that [AntiEntropySlot.Yield] has paused anti-entropy to
// protect client latency.
func (b *Budget) ThrottledTime() time.Duration { return time.Duration(b.throttledNanos.Load()) }

// WaitForThrottle blocks until the repair rate limiter admits a piece of work, or ctx is done. cost
// is the size of the work in bytes. The rate limit drops when client latency rises.
func (b *Budget) WaitForThrottle(ctx context.Context, cost int) error {
	b.repairRanSinceTick.Store(true)
	// Budget.tick may clear repairRanSinceTick during the wait. Set it again on return, so that the
	// work that follows the wait also counts as repair activity.
	defer b.repairRanSinceTick.Store(true)
	return b.adaptiveLimiter.WaitBytes(ctx, cost)
}

// NewScanPacer returns a function that slows down a scan that has no configured rate limit. The
// scan calls the function after each chunk. The function sleeps three times as long as the chunk
// took, but at most a second.
func NewScanPacer(ctx context.Context) func(read int) error {
	last := time.Now()
	return func(int) error {
		if !workers.Sleep(ctx, scanPause(time.Since(last))) {
			return ctx.Err()
		}
		last = time.Now()
		return nil
	}
}

// scanPause returns the pause after a chunk of a scan that took the given time.
func scanPause(took time.Duration) time.Duration { return min(3*took, time.Second) }
