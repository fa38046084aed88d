package client

import "context"

// CounterTally is the running total of one writer's increments to one counter. [Counter.Add]
// maintains such totals itself. Only a program that relays the totals of others, such as the HTTP
// API, needs this type.
type CounterTally struct {
	// Writer is a UUIDv7 that identifies the writer. Its timestamp is the end of the writer's
	// lifetime, and must be at most ten minutes in the future.
	Writer RequestID
	// Sequence numbers the writer's totals, starting at 1. The total with the highest number counts.
	Sequence uint64
	// Total is the sum of the writer's increments, including those with an unknown outcome.
	Total int64
	// BucketID is the result of the writer's previous call, or 0. If the bucket has since been
	// recreated, the call fails with the reason WRITER_CLOSED.
	BucketID uint64
}

// SendTally stores a writer's running total, and returns the bucket ID for the writer's next call.
// The call is safe to repeat until the writer expires.
//
// SendTally supports the options of [Counter.Add], except [WithRequestID].
func (n Counter) SendTally(
	ctx context.Context, t CounterTally, opts ...CallOption,
) (_ *Written, bucketID uint64, _ error) {
	o := (incrementOptions &^ optRequestID).parse(opts)
	request := n.request(RequestID{}, t.Total, &o)
	request.Writer = t.Writer[:]
	request.Sequence = t.Sequence
	request.BucketId = t.BucketID
	op := newWriteCall(incrementOp, n.bucket, n.key, 0, &o)
	reply, err := invoke(ctx, n.client, op, o.incrementAttempt(request))
	if err != nil {
		return nil, 0, err
	}
	return n.observeReply(RequestID{}, reply), reply.GetBucketId(), nil
}
