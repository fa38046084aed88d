package causal

import (
	"errors"
	"fmt"
	"sync"
	"time"
)

// ErrClockBound indicates that a [Clock] cannot issue a timestamp, because the timestamp would
// exceed the upper bound saved on disk. It matches a [*BoundError].
var ErrClockBound = errors.New("causal: the hybrid logical clock cannot advance until a higher upper bound is saved to disk")

// BoundError reports that a [Clock] could not issue the timestamp Wanted, because Wanted exceeds
// Bound, the upper limit saved on disk. The caller should persist a higher bound, call
// [Clock.RaiseBound] and retry.
type BoundError struct {
	Wanted, Bound HLC
}

// Error implements the error interface.
func (e *BoundError) Error() string {
	return fmt.Sprintf("%v: timestamp %v exceeds the current upper bound %v", ErrClockBound, e.Wanted, e.Bound)
}

// Is reports whether target is [ErrClockBound].
func (e *BoundError) Is(target error) bool { return target == ErrClockBound }

// ErrClockOffset indicates that a timestamp is too far in the future. It matches an [*OffsetError].
var ErrClockOffset = errors.New("causal: clock offset too large")

// OffsetError reports a rejected timestamp, its offset from the local wall clock, and the maximum
// offset allowed.
type OffsetError struct {
	HLC         HLC
	Offset, Max time.Duration
}

// Error implements the error interface.
func (e *OffsetError) Error() string {
	return fmt.Sprintf("%v: timestamp %v is %v ahead of this node's clock (maximum %v)",
		ErrClockOffset, e.HLC, e.Offset, e.Max)
}

// Is reports whether target is [ErrClockOffset].
func (e *OffsetError) Is(target error) bool { return target == ErrClockOffset }

// Clock is a hybrid logical clock. It tracks the wall clock, and issues strictly increasing
// timestamps that exceed every timestamp it has observed. It is safe for concurrent use.
//
// To stay monotonic across crashes, the clock never issues a timestamp above an upper bound that
// the caller has persisted. After a restart, it resumes from that bound.
type Clock struct {
	now       func() time.Time // reads the wall clock
	maxOffset time.Duration    // how far an observed timestamp may be ahead of the wall clock
	jumps     JumpDetector     // nil if the wall clock is always trusted

	mu              sync.Mutex // guards latestTimestamp and upperBound; never held while calling now or blocking
	latestTimestamp HLC        // highest timestamp issued or observed
	upperBound      HLC        // persisted upper limit on issued timestamps
}

// NewClock returns a clock that reads the wall time from the given function, which must be safe for
// concurrent use. The clock rejects timestamps more than maxOffset ahead of the wall time. bound is
// the upper bound persisted by the previous process, or zero for a new node. [Clock.Now] fails
// until [Clock.RaiseBound] sets a higher bound.
func NewClock(now func() time.Time, maxOffset time.Duration, bound HLC) *Clock {
	return &Clock{now: now, maxOffset: maxOffset, latestTimestamp: bound, upperBound: bound}
}

// JumpDetector detects steps of a wall clock.
type JumpDetector interface {
	// UnconfirmedJump returns how far the current reading wallTime is ahead of the trusted time. The
	// result is negative after a backward step, and zero if the reading is trusted. It must not block.
	UnconfirmedJump(wallTime time.Time) time.Duration
}

// SetJumpDetector makes [Clock.Observe] and [Clock.PeekVerified] disregard the forward jumps that d
// reports. It must be called before the clock is shared between goroutines.
func (c *Clock) SetJumpDetector(d JumpDetector) { c.jumps = d }

// verifiedWallTime returns the wall time without an unconfirmed forward jump. If another node has
// confirmed the jump and advanced this clock, the time up to that timestamp is trusted too.
func (c *Clock) verifiedWallTime() time.Time {
	wallTime := c.now()
	if c.jumps == nil {
		return wallTime
	}
	jump := c.jumps.UnconfirmedJump(wallTime)
	if jump <= 0 {
		return wallTime
	}
	sinceLatest := max(0, wallTime.Sub(c.Latest().Time()))
	return wallTime.Add(-min(jump, sinceLatest))
}

// Now returns a timestamp greater than all earlier ones. If that timestamp would exceed the
// persisted upper bound (see [Clock]), Now returns a [*BoundError] and leaves the clock unchanged.
func (c *Clock) Now() (HLC, error) { return c.next(c.now(), 0) }

// NowAfter is like [Clock.Now], but the result is also greater than h. Because h may come from a
// client's causal context, NowAfter validates it as [Clock.Observe] does and may return an
// [*OffsetError].
func (c *Clock) NowAfter(h HLC) (HLC, error) {
	wallTime := c.now()
	if err := c.checkOffset(h, wallTime); err != nil {
		return 0, err
	}
	return c.next(wallTime, h)
}

// next issues a timestamp that is at least wallTime, and greater than both c.latestTimestamp and
// the second argument. It fails if the timestamp would exceed the persisted upper bound.
func (c *Clock) next(wallTime time.Time, after HLC) (HLC, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	lowerBound := max(c.latestTimestamp, after)
	h := max(lowerBound.Next(), NewHLC(wallTime.UnixMilli(), 0))
	if h > c.upperBound || h == lowerBound {
		return 0, &BoundError{Wanted: h, Bound: c.upperBound}
	}
	c.latestTimestamp = h
	return h, nil
}

// Observe advances the clock to a timestamp received from another node. If h is ahead of the clock
// and more than the maximum offset ahead of the wall time, Observe returns an [*OffsetError] and
// changes nothing, so that one faulty clock cannot affect the others. A timestamp that the clock
// has already passed is always accepted. Otherwise, nodes could not communicate after all their
// wall clocks were set back.
//
// The upper bound does not limit Observe. The bound applies only to timestamps that this clock
// issues, and other nodes persist their own bounds.
func (c *Clock) Observe(h HLC) error {
	if h <= c.Latest() {
		return nil
	}
	return c.observe(h, c.verifiedWallTime())
}

// ObserveLatest is like [Clock.Observe] for the [Clock.Latest] of another node. That node has
// already checked h against jumps, so h is compared with the unverified wall time. Otherwise, after
// all clocks have jumped, a node could not receive the messages that confirm its jump.
func (c *Clock) ObserveLatest(h HLC) error { return c.observe(h, c.now()) }

func (c *Clock) observe(h HLC, wallTime time.Time) error {
	if err := c.checkOffset(h, wallTime); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.latestTimestamp = max(c.latestTimestamp, h)
	return nil
}

// checkOffset rejects h if it is more than maxOffset ahead of wallTime, unless the clock has
// already reached h.
func (c *Clock) checkOffset(h HLC, wallTime time.Time) error {
	if offset := h.Time().Sub(wallTime); offset > c.maxOffset && h > c.Latest() {
		return &OffsetError{HLC: h, Offset: offset, Max: c.maxOffset}
	}
	return nil
}

// Latest returns the highest timestamp issued or observed.
func (c *Clock) Latest() HLC {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.latestTimestamp
}

// Peek returns the greater of [Clock.Latest] and the wall time, without issuing a timestamp. It
// does not change the clock and is not limited by [Clock.Bound], which makes it suitable for read
// requests. If the wall clock is set back, the result can decrease, but never below Latest.
func (c *Clock) Peek() HLC {
	return max(NewHLC(c.now().UnixMilli(), 0), c.Latest())
}

// PeekVerified is like [Clock.Peek], but disregards an unconfirmed forward jump of the wall clock.
// It suits values that can never be lowered, such as Paxos ballots.
func (c *Clock) PeekVerified() HLC {
	return max(NewHLC(c.verifiedWallTime().UnixMilli(), 0), c.Latest())
}

// WallTime returns the wall time.
func (c *Clock) WallTime() time.Time { return c.now() }

// MaxOffset returns how far an observed timestamp may be ahead of the wall time.
func (c *Clock) MaxOffset() time.Duration { return c.maxOffset }

// Bound returns the highest timestamp that [Clock.Now] may return.
func (c *Clock) Bound() HLC {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.upperBound
}

// RaiseBound lets the clock issue timestamps up to bound. It ignores a value below the current
// bound. The caller must already have persisted bound.
//
// The new bound should exceed both the wall time and [Clock.Latest], but by less than
// [Clock.MaxOffset]. A restarted node resumes from the bound, and its peers would reject timestamps
// that are further ahead.
func (c *Clock) RaiseBound(bound HLC) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.upperBound = max(c.upperBound, bound)
}

// AheadOfWallTime returns how far [Clock.Latest] is ahead of the wall time, or zero. It is meant
// for monitoring: a persistently positive value indicates that a peer's clock is fast.
func (c *Clock) AheadOfWallTime() time.Duration {
	return max(0, c.Latest().Time().Sub(c.now()))
}
