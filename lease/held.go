package lease

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
)

// Held is a lease that this program has, and that is renewed in the background. Its methods are safe for concurrent use.
type Held struct {
	space *space
	token uint64
	ctx   context.Context
	end   context.CancelCauseFunc
	kept  sync.WaitGroup

	mu      sync.Mutex
	info    Info        // as the last write left it
	expiry  *time.Timer // ends ctx
	failure error       // of the last renewal
}

// Acquire waits until the lease is free or ctx ends, acquires it, and renews it until Release. Those that wait have no order among them. ctx is only for the
// wait: its end does not end the lease. Options: TTL, Label, Bucket, NoWait, OnExtended.
func Acquire(ctx context.Context, c *client.Client, name string, opts ...Option) (*Held, error) {
	s, err := newSpace(c, name, opts)
	if err != nil {
		return nil, err
	}
	info, err := s.take(ctx)
	if err != nil {
		return nil, err
	}
	h := &Held{space: s, token: info.Token, info: info}
	h.ctx, h.end = context.WithCancelCause(context.WithoutCancel(ctx))
	h.expiry = time.AfterFunc(time.Until(info.Until), h.expire)
	h.extend(info)
	h.kept.Go(h.keep)
	return h, nil
}

// Token is higher than that of all earlier holders of the lease, and stays the same for as long as this one has it. See client.WithFence.
func (h *Held) Token() uint64 { return h.token }

// Context ends with the lease. context.Cause says why: the error matches ErrReleased or ErrLost. It has the values of the context of Acquire.
func (h *Held) Context() context.Context { return h.ctx }

// Until is when the lease ends unless it is renewed before, by the clock of this process.
func (h *Held) Until() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.info.Until
}

// Release ends the context, and then the lease, so that another holder can have it at once. If the nodes can't be reached in time, the lease expires by itself,
// and Release returns an error. It returns nil if the lease was lost before.
func (h *Held) Release() error {
	h.end(ErrReleased)
	h.kept.Wait()
	h.mu.Lock()
	h.expiry.Stop()
	last := h.info
	h.mu.Unlock()
	if !time.Now().Before(last.Until) {
		return nil
	}
	ctx, cancel := context.WithDeadline(context.WithoutCancel(h.ctx), last.Until)
	defer cancel()
	if err := h.space.release(ctx, last); !errors.Is(err, ErrLost) {
		return err
	}
	return nil
}

// extend notes a write of the lease, and that it lasts longer.
func (h *Held) extend(info Info) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.info, h.failure = info, nil
	if h.ctx.Err() == nil {
		h.expiry.Reset(time.Until(info.Until))
		h.space.notify(info.Until)
	}
}

// expire ends the lease when its time is over. The timer may have fired just before it was set anew.
func (h *Held) expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !time.Now().Before(h.info.Until) {
		h.end(&LostError{Name: h.space.name, Err: h.failure})
	}
}

// keep renews the lease until it ends.
func (h *Held) keep() {
	h.mu.Lock()
	info := h.info
	h.mu.Unlock()
	next := time.Until(info.Until) - info.TTL*2/3
	for sleep(h.ctx, next) {
		ctx, cancel := context.WithDeadline(h.ctx, info.Until)
		renewed, err := h.space.renew(ctx, info)
		cancel()
		switch {
		case err == nil:
			info = renewed
			h.extend(info)
			next = time.Until(info.Until) - info.TTL*2/3
		case errors.Is(err, ErrLost):
			h.end(err)
		case errors.Is(err, client.ErrClosed):
			h.end(&LostError{Name: h.space.name, Err: err})
		default:
			h.mu.Lock()
			h.failure = err
			h.mu.Unlock()
			next = min(pause, info.TTL/10)
		}
	}
}
