package coordinator

import (
	"context"
	"sync"

	"github.com/starling-db/starling/ring"
)

// asyncAdapter adapts blocking functions to the asynchronous transport API by running each call on its
// own goroutine.
type asyncAdapter struct{ running sync.WaitGroup }

// enforceDeadline returns a context that is canceled at ctx's deadline. The coordinator may pass a
// context that reports a deadline but never expires.
func enforceDeadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if d, ok := ctx.Deadline(); ok {
		return context.WithDeadline(ctx, d)
	}
	return ctx, func() {}
}

func (m *asyncAdapter) wrapWait(wait func(context.Context) error) func(context.Context, func(error)) {
	return func(ctx context.Context, done func(error)) {
		m.running.Go(func() {
			ctx, cancel := enforceDeadline(ctx)
			defer cancel()
			done(wait(ctx))
		})
	}
}

func (m *asyncAdapter) wrapWrite(
	write func(context.Context, ring.NodeID, WriteRequest) error,
) func(context.Context, ring.NodeID, WriteRequest, func(error)) {
	return func(ctx context.Context, id ring.NodeID, req WriteRequest, done func(error)) {
		m.wrapWait(func(ctx context.Context) error { return write(ctx, id, req) })(ctx, done)
	}
}

func (m *asyncAdapter) wrapRead(
	read func(context.Context, ring.NodeID, ReadRequest) (ReadReply, error),
) func(context.Context, ring.NodeID, ReadRequest, func(ReadReply, error)) {
	return func(ctx context.Context, id ring.NodeID, req ReadRequest, done func(ReadReply, error)) {
		m.running.Go(func() {
			ctx, cancel := enforceDeadline(ctx)
			defer cancel()
			done(read(ctx, id, req))
		})
	}
}
