package client

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A hot item remembers only its latest request ids. If it has several coordinators, it can reject even
// a first attempt with REQUEST_TOO_OLD. When the client drew the id and no attempt can have taken
// effect, nothing is known under that id, so the client sends the write again with a new one.

// needsNewID reports whether a write that failed with err may be sent again under a new request id.
// With an id of the caller's, REQUEST_TOO_OLD is always an unknown outcome.
func needsNewID(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.Is(ErrTooOld) && !e.Is(ErrOutcomeUnknown) && e.Metadata["evicted"] != ""
}

// redrawBatch returns the items of a batch that need a new request id, and puts that into ids.
func (c *Client) redrawBatch(work []batchItem, ids []RequestID, outcomes []PutOutcome) []batchItem {
	return slices.DeleteFunc(work, func(item batchItem) bool {
		if !needsNewID(outcomes[item.index].Err) {
			return true
		}
		id, err := c.NewRequestID()
		ids[item.index] = id
		return err != nil
	})
}

// invokeWrite is invoke for a put or a delete. send returns the sender for a request id. The result
// includes the id of the attempt that succeeded.
func invokeWrite[T any](
	ctx context.Context, c *Client, op call, o *callOptions, send func(RequestID) sender[T],
) (reply T, id RequestID, err error) {
	if op.requestID, err = c.requestID(o); err != nil {
		return reply, id, err
	}
	ctx, w := c.watch(ctx, &op)
	defer func() { w.end(ctx, err) }()
	due := c.dueOf(ctx, op.timeout, time.Now())
	for draws := 1; ; draws++ {
		reply, err = carryOut(ctx, c, op, send(op.requestID))
		if err == nil || !needsNewID(err) || draws >= c.tries {
			return reply, op.requestID, err
		}
		next, drawErr := c.NewRequestID()
		if op.timeout = time.Until(due); drawErr != nil || op.timeout <= 0 {
			return reply, op.requestID, err
		}
		op.requestID = next
	}
}
