package workers

import (
	"context"
	"sync"
	"time"
)

// LazyContext is a context with a deadline that allocates its timer on the first call to Done. Most
// requests finish without calling Done, and so never need a timer.
type LazyContext struct {
	parent   context.Context
	deadline time.Time

	mu     sync.Mutex
	inner  context.Context // result of context.WithDeadline; nil until Done is called
	cancel context.CancelFunc
	endErr error // the error that Err returns after Cancel; nil before
}

// NewLazyContext returns a context that is done when the deadline passes, parent is done or Cancel
// is called. The caller must call Cancel.
func NewLazyContext(parent context.Context, deadline time.Time) *LazyContext {
	if earlier, ok := parent.Deadline(); ok && earlier.Before(deadline) {
		deadline = earlier
	}
	return &LazyContext{parent: parent, deadline: deadline}
}

// Cancel cancels the context, unless it is already done, and releases its timer.
func (t *LazyContext) Cancel() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.endErr = t.errLocked(); t.endErr == nil {
		t.endErr = context.Canceled
	}
	if t.cancel != nil {
		t.cancel()
	}
}

// Deadline implements context.Context.
func (t *LazyContext) Deadline() (time.Time, bool) { return t.deadline, true }

// Done implements context.Context.
func (t *LazyContext) Done() <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.inner == nil {
		t.inner, t.cancel = context.WithDeadline(t.parent, t.deadline)
		if t.endErr != nil {
			t.cancel()
		}
	}
	return t.inner.Done()
}

// Err implements context.Context.
func (t *LazyContext) Err() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.errLocked()
}

func (t *LazyContext) errLocked() error {
	switch {
	case t.endErr != nil:
		return t.endErr
	case t.inner != nil:
		return t.inner.Err()
	case t.parent.Err() != nil:
		return t.parent.Err()
	case !time.Now().Before(t.deadline):
		return context.DeadlineExceeded
	}
	return nil
}

// Value implements context.Context. It delegates to the inner context if there is one, because
// package context uses Value to find the parent when it propagates cancellation.
func (t *LazyContext) Value(key any) any {
	t.mu.Lock()
	inner := t.inner
	t.mu.Unlock()
	if inner != nil {
		return inner.Value(key)
	}
	return t.parent.Value(key)
}
