package coordinator

import (
	"context"
	"sync"

	"github.com/starling-db/starling/ring"
)

// messages adapts blocking functions to the asynchronous transport API by running each call on its
// own goroutine.
type messages struct{ running sync.WaitGroup }

// deadline returns a context that enforces ctx's deadline. ctx may report one without having a
// timer.
func deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if d, ok := ctx.Deadline(); ok {
		return context.WithDeadline(ctx, d)
	}
	return ctx, func() {}
}

func (m *messages) wait(wait func(context.Context) error) func(context.Context, func(error)) {
	return func(ctx context.Context, done func(error)) {
		m.running.Go(func() {
			ctx, cancel := deadline(ctx)
			defer cancel()
			done(wait(ctx))
		})
	}
}

func (m *messages) write(write func(context.Context, ring.NodeID, WriteRequest) error) func(context.Context, ring.NodeID, WriteRequest, func(error)) {
	return func(ctx context.Context, id ring.NodeID, req WriteRequest, done func(error)) {
		m.wait(func(ctx context.Context) error { return write(ctx, id, req) })(ctx, done)
	}
}

func (m *messages) read(read func(context.Context, ring.NodeID, ReadRequest) (ReadReply, error)) func(context.Context, ring.NodeID, ReadRequest, func(ReadReply, error)) {
	return func(ctx context.Context, id ring.NodeID, req ReadRequest, done func(ReadReply, error)) {
		m.running.Go(func() {
			ctx, cancel := deadline(ctx)
			defer cancel()
			done(read(ctx, id, req))
		})
	}
}
