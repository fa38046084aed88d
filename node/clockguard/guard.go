// Package clockguard protects a node's timestamps from a wrong wall clock. Guard keeps the hybrid
// logical clock monotonic across crashes and detects wall clock jumps. SkewTracker compares the
// wall clock with those of the other members.
package clockguard

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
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

	// verifiedOriginMs is the result of originMs at the last successful verification, or 0 before the
	// first one. Writers hold upperBoundSem.
	verifiedOriginMs atomic.Int64
	// boundOriginMs is the value of verifiedOriginMs at the last update of the bound, or 0 before the
	// first one.
	boundOriginMs atomic.Int64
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
// clock. The Guard registers itself as the jump detector of clock.
func New(
	clock *causal.Clock, store *storage.Store, metrics Metrics, elapsed func() time.Duration,
	raiseTimeout time.Duration,
) *Guard {
	g := &Guard{
		clock: clock, store: store, upperBoundSem: make(chan struct{}, 1), metrics: metrics, monotonicNow: elapsed,
		raiseBoundTimeout: raiseTimeout,
	}
	clock.SetJumpDetector(g)
	return g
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

// PeekVerified is like Peek, but disregards an unconfirmed forward jump.
func (g *Guard) PeekVerified() causal.HLC { return g.clock.PeekVerified() }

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

// Observe advances the hybrid clock to that of a peer. It returns an error if the timestamp is
// too far ahead.
func (g *Guard) Observe(h uint64) error {
	err := g.clock.ObserveLatest(causal.HLC(h))
	if err != nil {
		g.metrics.RecordPeerClockRejection()
	}
	return err
}

// originMs returns the wall time at which the monotonic clock read zero, given the current wall time.
// The result changes only if the wall clock drifts or jumps.
func (g *Guard) originMs(wallTime time.Time) int64 {
	return wallTime.Add(-g.monotonicNow()).UnixMilli()
}

// jumpBetween returns the difference between two results of originMs, or 0 if it is within the
// maximum clock offset or fromMs is unknown.
func (g *Guard) jumpBetween(fromMs, toMs int64) time.Duration {
	jump := time.Duration(toMs-fromMs) * time.Millisecond
	if fromMs == 0 || jump.Abs() <= g.clock.MaxOffset() {
		return 0
	}
	return jump
}

// UnconfirmedJump implements causal.JumpDetector.
func (g *Guard) UnconfirmedJump(wallTime time.Time) time.Duration {
	return g.jumpBetween(g.verifiedOriginMs.Load(), g.originMs(wallTime))
}

// checkWallClockLocked checks the wall clock against the monotonic clock and, if it has jumped, against
// peers. It returns the verified time, which the caller must use because the clock could jump
// before it is read again. The caller must hold upperBoundSem.
func (g *Guard) checkWallClockLocked(ctx context.Context) (nowMs int64, err error) {
	now := g.clock.WallTime()
	origin := g.originMs(now)
	if jump := g.jumpBetween(g.verifiedOriginMs.Load(), origin); jump != 0 {
		confirmed := g.confirmClockJump(ctx)
		// If the clock was corrected meanwhile, the peers have confirmed a time other than now.
		jumpedAgain := g.jumpBetween(origin, g.originMs(g.clock.WallTime())) != 0
		if !confirmed || jumpedAgain {
			return 0, fmt.Errorf("%w (by %v)", rpcerr.ErrClockJumped, jump)
		}
	}
	g.verifiedOriginMs.Store(origin)
	return now.UnixMilli(), nil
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
	g.verifiedOriginMs.Store(g.originMs(g.clock.WallTime()))
}

const (
	// boundCheckInterval is how often Run checks whether the clock's persisted upper bound must be
	// raised, while timestamps are being issued.
	boundCheckInterval = 50 * time.Millisecond
	// idleAfter is the age of the latest timestamp at which a node counts as idle.
	idleAfter = 500 * time.Millisecond
)

// idleCheckInterval replaces boundCheckInterval while the node is idle. The first write after that raises
// the bound itself, and the next update is due only when half of the headroom is used up. The interval is
// also well below idleAfter, so that Run notices every write.
func (g *Guard) idleCheckInterval() time.Duration {
	return min(max(g.boundHeadroom()/2, boundCheckInterval), idleAfter/2)
}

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
	g.boundOriginMs.Store(g.verifiedOriginMs.Load())
	return nil
}

// BoundFollowsWallClock reports whether this process has persisted a bound since the wall clock last
// jumped. If the clock is wrong, the node then already has to wait out the error.
func (g *Guard) BoundFollowsWallClock() bool {
	origin := g.boundOriginMs.Load()
	return origin != 0 && g.jumpBetween(origin, g.originMs(g.clock.WallTime())) == 0
}

// confirmRetryInterval is the pause after peers have failed to confirm a jump.
const confirmRetryInterval = time.Second

// Run raises the clock's persisted upper bound in the background while timestamps are being issued.
// An idle node writes nothing to disk. Run also asks the peers to confirm a jump, because a node that
// only observes timestamps would never ask otherwise.
func (g *Guard) Run(ctx context.Context) {
	for interval := boundCheckInterval; workers.Sleep(ctx, interval); {
		interval = boundCheckInterval
		if g.UnconfirmedJump(g.clock.WallTime()) != 0 {
			if err := g.CheckWallClock(ctx); err != nil {
				workers.Sleep(ctx, confirmRetryInterval)
			}
			continue
		}
		latest := g.clock.Latest().Millis()
		// The bound is not raised while the node is idle, so the first write after an idle period may have
		// to wait until a new bound is synced to disk.
		if g.clock.WallTime().UnixMilli()-latest >= idleAfter.Milliseconds() {
			interval = g.idleCheckInterval()
		} else if g.clock.Bound().Millis()-latest < g.boundHeadroom().Milliseconds()/2 {
			// The error can be ignored: the next iteration retries, and a write that needs a higher
			// bound calls RaiseUpperBound itself and reports any error to its client.
			_ = g.RaiseUpperBound(ctx, 0)
		}
	}
}
