package client

import (
	"context"
	"errors"
	"io"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
)

// requestIDGenerator generates request IDs, which embed the estimated server time.
type requestIDGenerator struct {
	clock *serverClock
	rand  io.Reader // nil after RandomFrom(nil)
}

func (g *requestIDGenerator) generate() (RequestID, error) {
	if g.rand == nil {
		return RequestID{}, invalidOptionError(reasonInvalidArgument,
			"cannot generate a request ID because the client was opened with RandomFrom(nil): "+
				"omit that option, or pass WithRequestID to each write").withOp("request id")
	}
	id, err := causal.NewRequestID(g.clock.nowMillis(), g.rand)
	if err != nil {
		return id, &Error{
			Op: "request id", Code: codes.Internal, Message: "failed to generate a request ID: " + err.Error(),
		}
	}
	return id, nil
}

// forCall returns the ID set in o, or generates one.
func (g *requestIDGenerator) forCall(o *callOptions) (RequestID, error) {
	if !o.requestID.IsZero() {
		return o.requestID, nil
	}
	return g.generate()
}

// To deduplicate retries, an item stores the request IDs of its writes, but a frequently written
// item retains only the most recent IDs. A node rejects a write with REQUEST_TOO_OLD if the item
// may already have evicted the write's ID. If several nodes coordinate writes to such an item, even
// a first attempt can be rejected this way. If the client generated the ID and no attempt can have
// taken effect, the client safely resends the write with a new ID.

// canRetryWithNewID reports whether a write that failed with err may be resent with a new request
// ID. The client must not replace an ID that the caller supplied, because the caller's own retry would
// then be a second write. A new ID is no remedy for an expired promise, which the call has renewed already.
func canRetryWithNewID(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Is(ErrTooOld) && !e.Is(ErrOutcomeUnknown) && e.Metadata["evicted"] != "" && !e.isUnproven()
}

// regenerateIDs returns the batch items that need a new request ID, and stores the new IDs in ids.
func (g *requestIDGenerator) regenerateIDs(work []batchItem, ids []RequestID, outcomes []PutOutcome) []batchItem {
	return slices.DeleteFunc(work, func(item batchItem) bool {
		if item.hasCallerRequestID() || !canRetryWithNewID(outcomes[item.index].Err) {
			return true
		}
		id, err := g.generate()
		ids[item.index] = id
		return err != nil
	})
}

// invokeWrite executes a put or delete like invoke, and resends it with a new request ID if
// canRetryWithNewID allows that. send returns a function that makes one attempt with the given
// request ID. The result includes the ID of the attempt that succeeded. pr is the zero value for an increment, which
// needs no promise.
func invokeWrite[T any](
	ctx context.Context, c *Client, op callSpec, o *callOptions, pr promise, send func(*writeIdentity) attemptFunc[T],
) (reply T, id RequestID, err error) {
	if op.requestID, err = c.requestIDs.forCall(o); err != nil {
		return reply, id, err
	}
	ctx, w := c.metrics.observeCall(ctx, &op, &c.opts.tracer)
	defer func() { w.end(ctx, err) }()
	deadline := c.opts.callDeadline(ctx, op.timeout, time.Now())
	for numIDs := 1; ; numIDs++ {
		// An ID is replaced only if all of its attempts were rejected, so its promise leaves nothing to outwait.
		op.identity = &writeIdentity{id: op.requestID, promise: pr}
		if pr.client != nil {
			op.promise = &op.identity.promise
		}
		reply, err = invokeWithRetries(ctx, c, op, send(op.identity))
		op.requestID = op.identity.id
		if err == nil || op.hasCallerRequestID || !canRetryWithNewID(err) || numIDs >= c.opts.maxAttempts {
			return reply, op.requestID, err
		}
		next, idErr := c.NewRequestID()
		if op.timeout = time.Until(deadline); idErr != nil || op.timeout <= 0 {
			return reply, op.requestID, err
		}
		op.requestID = next
	}
}
