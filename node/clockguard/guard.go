// Package clockguard protects a node's timestamps from a wrong wall clock. Guard keeps the hybrid
// logical clock monotonic across crashes and detects wall clock jumps. SkewTracker compares the
// wall clock with those of the other members.
package clockguard

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/storage"
)

// Guard keeps the hybrid logical clock from running backward after a crash. It persists an upper
// bound, and the clock issues timestamps only up to that bound. A restarted node resumes its clock
// at the bound, and is not ready while that is further ahead than the clock offset that peers accept.
//
// Guard also checks whether the wall clock has jumped each time it raises the bound. After a
// forward jump, the next timestamp would exceed the old bound, so the check runs before that
// timestamp is issued. This matters because the hybrid clock never goes back: one timestamp from an
// hour in the future would keep it ahead for an hour.
type Guard struct {
	clock         *causal.Clock
	store         *storage.Store
	upperBoundSem chan struct{} // serializes updates of the bound; held across the fsync
	metrics       Metrics
	// monotonicNow reads a monotonic clock, against which jumps of the wall clock are detected.
	monotonicNow func() time.Duration
	// raiseBoundTimeout limits how long NowAfter waits for a new upper bound to be persisted.
	raiseBoundTimeout time.Duration
	confirmer         WallClockConfirmer // asks peers whether a clock jump is correct; guarded by upperBoundSem

	// The wall and monotonic clock readings at the last successful verification. verifiedWallMs is
	// 0 until the first one. Guarded by upperBoundSem.
	verifiedWallMs    int64
	verifiedMonotonic time.Duration
	// saveDurations holds how long the last two updates of the bound took. Guarded by upperBoundSem.
	saveDurations [2]time.Duration
}

// Metrics counts the peer timestamps that are rejected for being too far ahead.
type Metrics interface{ RecordPeerClockRejection() }

// WallClockConfirmer compares the wall clock with those of peers.
type WallClockConfirmer interface {
	// ConfirmClock queries the peers and reports whether the wall clock is correct.
	ConfirmClock(ctx context.Context) bool
}

// New returns a Guard that persists the upper bound of clock in store. elapsed is a monotonic
// clock.
func New(
	clock *causal.Clock, store *storage.Store, metrics Metrics, elapsed func() time.Duration,
	raiseTimeout time.Duration,
) *Guard {
	return &Guard{
		clock: clock, store: store, upperBoundSem: make(chan struct{}, 1), metrics: metrics, monotonicNow: elapsed,
		raiseBoundTimeout: raiseTimeout,
	}
}

// SetConfirmer registers the component that asks peers to confirm a wall clock jump. It cannot be
// passed to New because of a dependency cycle: the cluster metadata lists the peers, and the
// metadata needs timestamps from the Guard.
func (g *Guard) SetConfirmer(peers WallClockConfirmer) {
	g.upperBoundSem <- struct{}{}
	defer func() { <-g.upperBoundSem }()
	g.confirmer = peers
}

// confirmClockJump reports whether the wall clock is correct after a jump. If no WallClockConfirmer
// is registered, it only compares the wall clock with the hybrid clock. The caller must hold
// upperBoundSem.
func (g *Guard) confirmClockJump(ctx context.Context) bool {
	if g.confirmer == nil {
		return localClockProblem(g.clock) == ""
	}
	return g.confirmer.ConfirmClock(ctx)
}

// WallTime returns the wall time.
func (g *Guard) WallTime() time.Time { return g.clock.WallTime() }

// Peek returns the clock's reading without advancing it.
func (g *Guard) Peek() causal.HLC { return g.clock.Peek() }

// NowAfter returns a new hybrid clock timestamp greater than after. It blocks to raise the
// persistent clock bound if necessary.
func (g *Guard) NowAfter(after causal.HLC) (causal.HLC, error) {
	ctx, cancel := context.WithTimeout(context.Background(), g.raiseBoundTimeout)
	defer cancel()
	return g.NowAfterContext(ctx, after)
}

// NowAfterContext is like NowAfter, but waits for the disk only until ctx ends.
func (g *Guard) NowAfterContext(ctx context.Context, after causal.HLC) (causal.HLC, error) {
	for {
		h, err := g.clock.NowAfter(after)
		bound, ok := errors.AsType[*causal.BoundError](err)
		if !ok {
			return h, err
		}
		if err := g.RaiseUpperBound(ctx, bound.Wanted); err != nil {
			return 0, err
		}
	}
}

// Observe advances the hybrid clock to a peer's timestamp. It returns an error if the timestamp is
// too far ahead.
func (g *Guard) Observe(h uint64) error {
	err := g.clock.Observe(causal.HLC(h))
	if err != nil {
		g.metrics.RecordPeerClockRejection()
	}
	return err
}

// checkWallClockLocked checks the wall clock against the monotonic clock and, if it has jumped, against
// peers. It returns the verified time, which the caller must use because the clock could jump
// before it is read again. The caller must hold upperBoundSem.
func (g *Guard) checkWallClockLocked(ctx context.Context) (nowMs int64, err error) {
	now, at := g.clock.WallTime().UnixMilli(), g.monotonicNow()
	jump := time.Duration(now-g.verifiedWallMs)*time.Millisecond - (at - g.verifiedMonotonic)
	if g.verifiedWallMs != 0 && jump.Abs() > g.clock.MaxOffset() && !g.confirmClockJump(ctx) {
		return 0, fmt.Errorf("%w (by %v)", rpcerr.ErrClockJumped, jump.Round(time.Millisecond))
	}
	g.verifiedWallMs, g.verifiedMonotonic = now, at
	return now, nil
}

// CheckWallClock returns an error if the wall clock has jumped and peers do not confirm the new
// time.
func (g *Guard) CheckWallClock(ctx context.Context) error {
	release, err := workers.Acquire(ctx, g.upperBoundSem)
	if err != nil {
		return err
	}
	defer release()
	_, err = g.checkWallClockLocked(ctx)
	return err
}

// MarkWallClockVerified records the current wall clock as verified. The caller must have compared it with
// the clocks of peers.
func (g *Guard) MarkWallClockVerified() {
	g.upperBoundSem <- struct{}{}
	defer func() { <-g.upperBoundSem }()
	g.verifiedWallMs, g.verifiedMonotonic = g.clock.WallTime().UnixMilli(), g.monotonicNow()
}

// boundCheckInterval is how often Run checks whether the clock's persisted upper bound must be
// raised.
const boundCheckInterval = 50 * time.Millisecond

// boundHeadroom returns how far ahead of the current time RaiseUpperBound sets the clock's upper
// bound.
func (g *Guard) boundHeadroom() time.Duration { return g.clock.MaxOffset() * 4 / 5 }

// maxSlowDiskAllowance limits slowDiskAllowance, and thus how long a restarted node waits for its wall
// clock to approach the bound. A disk that is slower than this is reported as stalled.
const maxSlowDiskAllowance = 2 * time.Second

// slowDiskAllowance returns extra headroom if the disk is persistently slow. Without it, the wall clock
// would pass each bound before the bound is durable, and the node could issue no timestamps at all.
// The caller must hold upperBoundSem.
func (g *Guard) slowDiskAllowance() time.Duration {
	expected := min(g.saveDurations[0], g.saveDurations[1])
	if expected < g.boundHeadroom()/2 {
		return 0
	}
	return min(expected, maxSlowDiskAllowance)
}

// RaiseUpperBound persists a new upper bound for the hybrid clock, which issues no timestamps above
// that bound (see Guard). wanted is the timestamp that the caller needs. The bound is ahead of the
// current time and greater than wanted, unless wanted is further ahead than the maximum clock
// offset. Concurrent callers share one update of the bound.
func (g *Guard) RaiseUpperBound(ctx context.Context, wanted causal.HLC) error {
	before := g.clock.Bound()
	release, err := workers.Acquire(ctx, g.upperBoundSem)
	if err != nil {
		return err
	}
	defer release()
	if now := g.clock.Bound(); now > before && now >= wanted {
		return nil
	}
	nowMs, err := g.checkWallClockLocked(ctx)
	if err != nil {
		return err
	}
	base := max(nowMs, g.clock.Latest().Millis())
	// The caller may have computed wanted from a wall clock that was wrong at the time. So let
	// wanted push the bound at most the maximum clock offset past base. When the caller retries, it
	// computes a new timestamp from the corrected clock.
	ms := max(base+g.boundHeadroom().Milliseconds(), min(wanted.Millis(), base+g.clock.MaxOffset().Milliseconds())+1)
	bound := causal.NewHLC(ms+g.slowDiskAllowance().Milliseconds(), 0)
	if bound <= before {
		return nil
	}
	start := g.monotonicNow()
	err = g.store.SetHLCBound(ctx, bound)
	g.saveDurations = [2]time.Duration{g.saveDurations[1], g.monotonicNow() - start}
	if err != nil {
		return fmt.Errorf("failed to save the clock's upper bound: %w", err)
	}
	g.clock.RaiseBound(bound)
	return nil
}

// Run raises the clock's persisted upper bound in the background while timestamps are being issued.
// An idle node writes nothing to disk.
func (g *Guard) Run(ctx context.Context) {
	for workers.Sleep(ctx, boundCheckInterval) {
		latest := g.clock.Latest().Millis()
		active := g.clock.WallTime().UnixMilli()-latest < 10*boundCheckInterval.Milliseconds()
		if active && g.clock.Bound().Millis()-latest < g.boundHeadroom().Milliseconds()/2 {
			// The error can be ignored: the next iteration retries, and a write that needs a higher
			// bound calls RaiseUpperBound itself and reports any error to its client.
			_ = g.RaiseUpperBound(ctx, 0)
		}
	}
}
