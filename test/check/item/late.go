package item

import (
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/test/history"
)

// An attempt takes effect only if it fixed that effect before its call returned success. The effect is the timestamp of
// a write, or the versions that it replaces. This file holds all exceptions; see docs/internals/retries.md.

// WeakRepeat excuses an undeclared write below a majority or at a local level. Its repeats pass for first attempts
// until the promise in its request ID expires.
const WeakRepeat history.Excuse = "undeclared repeat at a weak level"

// LateExcuse returns the reason why an attempt of an acknowledged write may fix its effect after the call has returned.
func (it *Item) LateExcuse(op *history.Op) history.Excuse {
	switch {
	case !mayHaveSeveralAttempts(op):
		return history.NoExcuse
	case it.DataLossExcuse() != history.NoExcuse: // a lookup can miss the acknowledged attempt
		return it.DataLossExcuse()
	case it.Run.WrongClocksUntil(op.Start, op.End) > 0:
		return history.WrongClocks
	case !op.DeclaresRetries && (op.Quorum <= it.Bucket.N/2 || op.Level == history.LocalQuorum):
		return WeakRepeat
	}
	return history.NoExcuse
}

// latestEffect returns the time until which an attempt of a write may have fixed its effect.
func (it *Item) latestEffect(op *history.Op) time.Duration {
	if op.Outcome != history.Done {
		return op.Start + maxWriteDelay
	}
	switch it.LateExcuse(op) {
	case history.NoExcuse:
		return op.End
	case WeakRepeat:
		return max(op.End, op.Start+causal.PromiseLifetime+it.Run.ClockSkewDuring(op.Start, op.End))
	}
	return max(op.End, op.ResentUntil, it.Run.WrongClocksUntil(op.Start, op.End))
}

// MaxLead returns by how much a timestamp of write p may exceed those of write q. It is negative if q must win.
//
// Even a write with one attempt can beat a slightly later one, because their timestamps come from different clocks.
func (it *Item) MaxLead(p, q int) time.Duration {
	old, later := it.Writes[p].Op, it.Writes[q].Op
	fixedBy := it.latestEffect(old)
	if excuse := it.LateExcuse(old); excuse != history.NoExcuse && excuse != WeakRepeat {
		fixedBy = max(fixedBy, old.Start+maxWriteDelay)
	}
	const resolution = time.Millisecond // of a timestamp
	return fixedBy - later.Start + it.Run.ClockSkewDuring(old.Start, later.End) + resolution
}

// mayHaveSeveralAttempts reports whether more than one coordinator may have received a write.
func mayHaveSeveralAttempts(op *history.Op) bool {
	return op.Attempts != 1 || op.Repeated || op.End-op.Start >= HedgeDelay
}
