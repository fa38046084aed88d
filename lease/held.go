package lease

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/base/workers"
)

// Held is a lease that this process holds and renews in the background. Its methods are safe for
// concurrent use.
type Held struct {
	store        *leaseStore
	fencingToken uint64
	ctx          context.Context
	cancel       context.CancelCauseFunc
	wg           sync.WaitGroup

	mu          sync.Mutex
	info        Info        // lease state after the last successful write
	expiryTimer *time.Timer // cancels ctx if the lease is not renewed in time
	renewErr    error       // error of the last renewal
}

// Acquire blocks until it acquires the named lease or ctx is done, and then renews the lease in the
// background until [Held.Release] is called. Waiters are not served in any particular order. The
// context limits only the wait; canceling it later does not release the lease.
//
// Supported options: [TTL], [Label], [Holder], [Bucket], [NoWait] and [OnExtended].
func Acquire(ctx context.Context, c *client.Client, name string, opts ...Option) (*Held, error) {
	s, err := newLeaseStore(c, name, opts)
	if err != nil {
		return nil, err
	}
	info, err := s.acquire(ctx)
	if err != nil {
		return nil, err
	}
	h := &Held{store: s, fencingToken: info.Token, info: info}
	h.ctx, h.cancel = context.WithCancelCause(context.WithoutCancel(ctx))
	h.expiryTimer = time.AfterFunc(time.Until(info.Until), h.expire)
	h.recordRenewal(info)
	h.wg.Go(h.keepAlive)
	return h, nil
}

// Token returns the fencing token, which is higher than those of all previous holders and does not
// change on renewal. See [client.WithFence].
func (h *Held) Token() uint64 { return h.fencingToken }

// Context returns a context that is canceled when the lease ends. Its [context.Cause] then matches
// [ErrReleased] or [ErrLost]. It carries the values of the context passed to [Acquire].
func (h *Held) Context() context.Context { return h.ctx }

// Until returns the time, by the local clock, at which the lease ends unless it is renewed.
func (h *Held) Until() time.Time {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.info.Until
}

// Release cancels the lease's context and then releases the lease, so that another process can
// acquire it immediately. If the cluster cannot be reached in time, Release returns an error and
// the lease expires at the end of its TTL. Release returns nil if the lease was already lost.
func (h *Held) Release() error {
	h.cancel(ErrReleased)
	h.wg.Wait()
	h.mu.Lock()
	h.expiryTimer.Stop()
	last := h.info
	h.mu.Unlock()
	if !time.Now().Before(last.Until) {
		return nil
	}
	ctx, cancel := context.WithDeadline(context.WithoutCancel(h.ctx), last.Until)
	defer cancel()
	if err := h.store.release(ctx, last); !errors.Is(err, ErrLost) {
		return err
	}
	return nil
}

// recordRenewal records a successful write of the lease and resets the expiry timer.
func (h *Held) recordRenewal(info Info) {
	h.mu.Lock()
	h.info, h.renewErr = info, nil
	stillHeld := h.ctx.Err() == nil
	if stillHeld {
		h.expiryTimer.Reset(time.Until(info.Until))
	}
	h.mu.Unlock() // the callback may call Until
	if stillHeld {
		h.store.notifyExtended(info.Until)
	}
}

// expire cancels the context when the lease runs out. It rechecks the time, because the timer may
// have fired just before a renewal reset it.
func (h *Held) expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !time.Now().Before(h.info.Until) {
		h.cancel(&LostError{Name: h.store.name, Err: h.renewErr})
	}
}

// keepAlive renews the lease until it ends.
func (h *Held) keepAlive() {
	h.mu.Lock()
	info := h.info
	h.mu.Unlock()
	next := time.Until(info.Until) - info.TTL*2/3
	for workers.Sleep(h.ctx, next) {
		ctx, cancel := context.WithDeadline(h.ctx, info.Until)
		renewed, err := h.store.renew(ctx, info, func(i *Info) { i.TTL, i.Label = info.TTL, info.Label })
		cancel()
		switch {
		case err == nil:
			info = renewed
			h.recordRenewal(info)
			next = time.Until(info.Until) - info.TTL*2/3
		case errors.Is(err, ErrLost):
			h.cancel(err)
		case errors.Is(err, client.ErrClosed):
			h.cancel(&LostError{Name: h.store.name, Err: err})
		default:
			h.mu.Lock()
			h.renewErr = err
			h.mu.Unlock()
			next = min(retryDelay, info.TTL/10)
		}
	}
}
