package client

import (
	"context"
	"errors"
	"strconv"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// incrementOp is the operation name of Counter.Add in errors and traces.
const incrementOp = "increment"

// Counter is a handle to an item in a [ConflictCounter] bucket. A counter accepts increments on both
// sides of a network partition, and counts each one exactly once despite retries. A Counter is safe
// for concurrent use, and cheap to create.
//
// [Client.Delete] resets a counter by canceling the increments that the delete has seen.
// [Client.Set] does the same, and sets a new value, given as a decimal integer. Concurrent
// increments survive both calls.
type Counter struct {
	client *Client
	bucket string
	key    Key
}

// Counter returns a handle to a counter. It sends no request.
func (c *Client) Counter(bucket string, key Key) Counter { return Counter{c, bucket, key} }

// Add adds delta, which may be negative. Concurrent calls for one counter on one Client are
// combined into one request. After [ErrOutcomeUnknown], the increment counts at most once; after
// any other error, it does not count.
//
// A call is safe to repeat only if it used [WithRequestID]. Any process can then repeat it with the
// same ID for one minute. Without that option, [Error.RequestID] is zero, and Add rejects a zero
// ID. A Client from [Through] or [Gateway] instead returns the node's receipt as the request ID, if it
// got one. A call with that ID completes the first increment, or fails with ErrOutcomeUnknown.
//
// A call with WithRequestID, [WithExplain] or [InSession] is always sent as its own request,
// instead of being combined with concurrent calls.
//
// Many such calls, or a long outage of a node, can fill a counter (see "Counter limits" in the manual).
// A call with WithRequestID then fails with [ErrTooManySiblings]. Other calls still succeed, but fail
// with ErrOutcomeUnknown if a reply is lost.
//
// Supported options: [W], [Consistency], [Sloppy], [Strict], [WithDurability], [Timeout],
// [WithRequestID], [InSession] and [WithExplain].
func (n Counter) Add(ctx context.Context, delta int64, opts ...CallOption) (_ *Written, err error) {
	c, o := n.client, incrementOptions.parse(opts)
	if o.requestIDSet && o.requestID.IsZero() {
		o.optionErr = invalidOptionError(reasonInvalidArgument,
			"the request ID is zero: an increment can be repeated safely only if its first call had a request ID")
	}
	op := newWriteCall(incrementOp, n.bucket, n.key, 0, &o)
	if _, isReceipt := causal.ParseReceipt(o.requestID[:]); isReceipt {
		op.optionErr = o.validateWrite() // only an increment accepts a request ID that is not a UUIDv7
	}
	if !c.increments.enabled && !op.hasCallerRequestID {
		return n.addThroughNode(ctx, op, delta, &o)
	}
	if op.optionErr != nil || op.hasCallerRequestID || o.explain || o.session != nil {
		return n.addAlone(ctx, op, delta, &o)
	}
	ctx, w := c.metrics.observeCall(ctx, &op, &c.opts.tracer)
	defer func() { w.end(ctx, err) }()
	ctx, cancel := c.opts.callContext(ctx, o.timeout)
	defer cancel()
	return c.increments.add(ctx, n, delta, &o)
}

// addAlone sends an increment whose request ID is a writer of its own.
func (n Counter) addAlone(ctx context.Context, op callSpec, delta int64, o *callOptions) (*Written, error) {
	ctx, cancel := n.client.opts.callContext(ctx, o.timeout)
	defer cancel()
	reply, id, err := invokeWrite(ctx, n.client, op, o, promise{}, func(w *writeIdentity) attemptFunc[*pb.IncrementResponse] {
		return o.incrementAttempt(n.request(w.id, delta, o))
	})
	// A caller who chose the ID may have sent it before or may send it again, so that ID must stay.
	if errors.Is(err, ErrTooManySiblings) && !op.hasCallerRequestID {
		return n.addThroughNode(ctx, op, delta, o)
	}
	if err != nil {
		return nil, err
	}
	return n.observeReply(id, reply), nil
}

// addThroughNode sends an increment without a request ID, which the node adds under one of its own
// writers. The node cannot recognize a repeated request, so only rejections are retried. The node's
// receipt becomes the call's request ID.
func (n Counter) addThroughNode(ctx context.Context, op callSpec, delta int64, o *callOptions) (*Written, error) {
	op.retrySafety = kindNonIdempotent
	reply, err := invoke(ctx, n.client, op, o.incrementAttempt(n.request(RequestID{}, delta, o)))
	if err != nil {
		return nil, withRequestID(err, receiptOf(err))
	}
	receipt, _ := causal.ParseReceipt(reply.GetReceipt()) // zero if the reply has none
	return n.observeReply(RequestID(receipt), reply), nil
}

// receiptOf returns the receipt in the error of an increment, or the zero ID.
func receiptOf(err error) RequestID {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return RequestID{}
	}
	receipt, err := uuid.Parse(e.Metadata["receipt"])
	if err != nil {
		return RequestID{}
	}
	return RequestID(receipt)
}

// observeReply advances the Client's clock past a successful increment, and returns its result.
func (n Counter) observeReply(id RequestID, reply *pb.IncrementResponse) *Written {
	n.client.clock.observeWrite(reply.GetWritten().GetDot())
	return writtenFromPut(id, reply.GetWritten())
}

// request builds an increment, which has no request ID if id is zero.
func (n Counter) request(id RequestID, total int64, o *callOptions) *pb.IncrementRequest {
	request := &pb.IncrementRequest{
		Bucket: n.bucket, Key: n.key.proto(), Total: total,
		Options: o.writeOptionsProto(n.client.opts.datacenter),
	}
	if !id.IsZero() {
		request.RequestId = id[:]
	}
	return request
}

// incrementAttempt returns a function that sends request, within the call's session if it has one.
func (o *callOptions) incrementAttempt(request *pb.IncrementRequest) attemptFunc[*pb.IncrementResponse] {
	if o.session != nil {
		return o.session.sendIncrement(request)
	}
	return sendIncrement(request)
}

func sendIncrement(request *pb.IncrementRequest) attemptFunc[*pb.IncrementResponse] {
	return func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.IncrementResponse, error) {
		return e.kv.Increment(ctx, request, opts...)
	}
}

// Value returns the counter's value, which is 0 if the counter does not exist. Counters do not
// overflow. If the value exceeds 64 bits, Value returns an error that matches [strconv.ErrRange],
// and [Client.Get] returns the value as decimal text.
//
// Value supports the options of [Client.Get], except [WithResolver] and [WithExplain].
func (n Counter) Value(ctx context.Context, opts ...CallOption) (int64, error) {
	text, err := getValue(ctx, n.client, n.bucket, n.key, opts)
	if errors.Is(err, ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	value, err := strconv.ParseInt(string(text), 10, 64)
	if err != nil {
		return 0, &Error{Op: "get", Code: codes.OutOfRange, Message: "the value is not a 64-bit integer", cause: err}
	}
	return value, nil
}

// getValue reads the single value of an item.
func getValue(ctx context.Context, c *Client, bucket string, key Key, opts []CallOption) ([]byte, error) {
	if o := (readOptions | optSession | optOnStale).parse(opts); o.optionErr != nil {
		return nil, o.optionErr.withOp("get")
	}
	result, err := c.Get(ctx, bucket, key, opts...)
	if err != nil {
		return nil, err
	}
	return result.Value()
}
