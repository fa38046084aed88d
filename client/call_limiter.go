package client

import (
	"context"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/protocol/callopts"
)

// These constants bound the adaptive concurrency limit. The limit applies to single-item calls with
// values of at most maxThrottledValueBytes. It adapts to the observed latency, and excess calls
// wait. The Client throttles itself because load shedding is not cheap for a node: rejecting a
// request takes a large fraction of the work of serving it.
const (
	minConcurrency         = 2
	initialConcurrency     = 16
	maxConcurrency         = 4096
	maxThrottledValueBytes = 64 << 10
	// maxWaitingCalls only bounds the queue. A waiting call costs little more than its caller's goroutine.
	maxWaitingCalls = 1 << 16
)

// acquireConcurrencySlot acquires a concurrency slot for an attempt. Multi-item calls and large
// values are exempt because they are rare and slow. So is a node's priority work, which must not wait
// behind the other callers of a Gateway.
func (p *retryState) acquireConcurrencySlot(ctx context.Context, e *endpoint) (*adaptive.Permit, error) {
	if callopts.From(ctx).Priority {
		return nil, nil
	}
	if p.call.attemptTimeout == 0 || p.movesLargeValue(e) {
		return nil, nil
	}
	return p.client.limiterFor(p.allowance).Acquire(ctx)
}

// movesLargeValue reports whether the call sends many bytes, or can expect many from e.
func (p *retryState) movesLargeValue(e *endpoint) bool {
	return p.call.isLargeBatch || p.call.attemptTimeout > attemptTimeout(maxThrottledValueBytes) ||
		p.call.attemptTimeout > 0 && p.call.retrySafety == kindRead && e.mux.hasLargeValues(p.call.target.bucket)
}

// throttledError returns the error for an attempt that did not get a concurrency slot.
func throttledError(ctx context.Context, op string, cause error) *Error {
	if ctx.Err() == context.Canceled {
		return contextError(ctx, op)
	}
	return &Error{
		Op: op, Code: codes.ResourceExhausted, Message: "throttled by the client: " + cause.Error(),
		sentinels: []error{ErrOverloaded},
	}
}
