package client

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// replyStream is a stream that outlives the attempt that opened it. Attempts can overlap, so each returns its own
// stream, and the caller closes the one that it gets.
type replyStream[R any] struct {
	stream grpc.ServerStreamingClient[R]
	cancel context.CancelFunc
	addr   string
	reply  *R // the result of the last receive
}

// openStream opens a stream that lasts until ctx is done, and receives its first reply within tryCtx.
func openStream[Request, R any](
	ctx, tryCtx context.Context, e *endpoint,
	open func(context.Context, Request, ...grpc.CallOption) (grpc.ServerStreamingClient[R], error), request Request,
) (replyStream[R], error) {
	ctx, cancel := context.WithCancel(valuesContext{ctx, tryCtx})
	stop := context.AfterFunc(tryCtx, cancel)
	stream, err := open(ctx, request)
	stop()
	if err != nil {
		cancel()
		return replyStream[R]{}, err
	}
	return replyStream[R]{stream: stream, cancel: cancel, addr: e.addr}.receive(tryCtx)
}

// receive returns s with its next reply. It closes the stream after an error.
func (s replyStream[R]) receive(tryCtx context.Context) (_ replyStream[R], err error) {
	// Recv has no deadline of its own, so cancel the stream when the attempt ends.
	stop := context.AfterFunc(tryCtx, s.cancel)
	if s.reply, err = s.stream.Recv(); !stop() {
		s.reply, err = nil, status.FromContextError(tryCtx.Err()).Err()
	}
	if err != nil {
		s.close()
	}
	return s, err
}

func (s replyStream[R]) close() {
	if s.cancel != nil {
		s.cancel()
	}
}

// shouldReopen reports whether an open stream may have ended only because its credential has. A stream keeps the token
// that opened it, and a node closes a connection when its certificate expires. The new stream has the current
// credential, so its opening fails if that is refused too. A Gateway has only the credential of its caller.
func (c *Client) shouldReopen(ended *Error) bool {
	return !c.isGateway && (ended.Reason == reasonUnauthenticated || ended.isConnectionError())
}

// valuesContext takes its cancellation from the embedded Context and its values from another. A
// stream uses it to outlive the attempt that opened it, while keeping that attempt's tracing
// values.
type valuesContext struct {
	context.Context
	values context.Context
}

func (c valuesContext) Value(key any) any { return c.values.Value(key) }
