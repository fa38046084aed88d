package inprocess

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/transport/frames"
)

// abandonGracePeriod is how long a caller waits for the handler after its context has ended. The
// handler's own error is more useful than a timeout, because it can rule out that a write took effect.
const abandonGracePeriod = 500 * time.Millisecond

// detachedCall is a unary call whose caller can stop waiting, as a caller on the network can. A
// handler that is blocked in a disk operation cannot be interrupted.
type detachedCall struct {
	done chan struct{}

	mu        sync.Mutex
	abandoned error // set once the caller has returned, and may be reusing the request
	reply     any
	err       error
}

// callDetached runs h on a worker. It returns shortly after ctx ends, even if h does not. An abandoned
// call counts against the node's admission limits until its handler returns.
func (c *Conn) callDetached(ctx context.Context, h handler, decode func(any) error) (any, error) {
	call := &detachedCall{done: make(chan struct{})}
	decodeUnlessAbandoned := func(dst any) error {
		call.mu.Lock()
		defer call.mu.Unlock()
		if call.abandoned != nil {
			return call.abandoned
		}
		return decode(dst)
	}
	c.handlerWG.Add(1)
	c.workers.Go(func() {
		defer c.handlerWG.Done()
		call.finish(h.Handler(h.impl, ctx, decodeUnlessAbandoned, c.interceptor.UnaryInterceptor))
	})
	return call.wait(ctx)
}

func (d *detachedCall) finish(reply any, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if large, ok := reply.(*frames.TrackedMessage); ok && d.abandoned != nil {
		large.OnRelease()
	}
	d.reply = reply
	d.err = err
	close(d.done)
}

func (d *detachedCall) wait(ctx context.Context) (any, error) {
	select {
	case <-d.done:
		return d.reply, d.err
	case <-ctx.Done():
	}
	select {
	case <-d.done:
	case <-time.After(abandonGracePeriod):
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	select {
	case <-d.done:
		return d.reply, d.err
	default:
		d.abandoned = ctx.Err()
		return nil, d.abandoned
	}
}
