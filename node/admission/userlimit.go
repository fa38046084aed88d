package admission

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/limit/inflight"
)

// acquireUserSlot counts a request against its user's concurrency limit. If permissions are not
// enforced, any caller can act as any user, so the limit is skipped. Priority work has no user.
func (g *Gate) acquireUserSlot(ctx context.Context, kind inflight.RequestKind, now time.Time) (inflight.UserSlot, error) {
	if !g.opts.EnforcePermissions || HasPriority(ctx) {
		return inflight.UserSlot{}, nil
	}
	slot, err := g.userLimits.Acquire(CallerName(ctx), kind, g.concurrencyLimitFunc(kind), now)
	if err != nil {
		return slot, g.RejectOverloaded(err)
	}
	return slot, nil
}

// requestKind returns the class of a request for the per-user concurrency limits.
func requestKind(op string, size int) inflight.RequestKind {
	switch {
	case op == "watch":
		return inflight.ChangeFeed
	case op == "wait_change":
		return inflight.WaitChange
	case op == "scan", op == "history":
		return inflight.Streaming
	case isSmallPointRequest(op, size):
		return inflight.ShortRequest
	}
	return inflight.LongRequest
}

// MaxWatchers is the maximum number of concurrent change feeds per node.
const MaxWatchers = 256

// concurrencyLimitFunc returns a function that yields the node's current concurrency limit for a
// kind of request.
func (g *Gate) concurrencyLimitFunc(kind inflight.RequestKind) func() int {
	switch kind {
	case inflight.ShortRequest:
		return g.adaptiveLimit.Limit
	case inflight.RemoteRequest:
		return g.Remote.Limit
	case inflight.ChangeFeed:
		return func() int { return min(g.opts.MaxInFlight, MaxWatchers) }
	case inflight.WaitChange:
		return func() int { return MaxWaitChangeCalls }
	}
	return func() int { return g.opts.MaxInFlight }
}
