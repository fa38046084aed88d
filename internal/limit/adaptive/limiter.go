package adaptive

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"
)

const (
	// permitTTL is how long a request counts against the limit. A slower request is usually blocked
	// on a hung peer; it keeps running but no longer blocks others.
	permitTTL = 500 * time.Millisecond
	// maxWaiters is the default for the maximum length of a wait queue.
	maxWaiters = 4096
	// Blocked Acquire calls (waiters) get permits in FIFO order. A waiter becomes stale after
	// waiterStaleAfter, and newer waiters then go first. To avoid starvation, one in every
	// grantStaleWaiterEveryN permits still goes to a stale waiter.
	waiterStaleAfter       = 100 * time.Millisecond
	grantStaleWaiterEveryN = 4
)

// LimitExceededError indicates that a request was rejected by the limiter. It was not executed and
// may be retried later.
type LimitExceededError struct {
	// Limit is the concurrency limit at the time of the rejection.
	Limit int
}

func (e *LimitExceededError) Error() string {
	return fmt.Sprintf("overloaded: the adaptive concurrency limit of %d requests in flight was reached", e.Limit)
}

// Limiter issues permits up to the limit computed by a Controller. It is safe for concurrent use.
type Limiter struct {
	now        func() time.Time
	maxWaiters int // see Options.MaxWaiters

	mu         sync.Mutex
	controller *Controller
	allowance  time.Duration // see SetAllowance
	waitQueue                // of Acquire
	fair       fairQueue

	// oldest and newest are the ends of a linked list of active permits in start order, which is
	// also expiry order. One timer serves them all, because most permits end long before they
	// expire.
	oldest, newest *Permit
	expiryTimer    *time.Timer // nil when no timer is pending
}

// waitQueue holds blocked calls.
type waitQueue struct {
	waiters   []*waiter // in arrival order
	numGrants uint64    // the permits that were given to waiters
}

// waiter is a blocked call. permitCh receives its permit, or nil if the call is evicted
// from a full queue.
type waiter struct {
	enqueuedAt time.Time
	permitCh   chan *Permit
	bytes      int // set only by AcquireFair
}

// Permit represents one in-flight request. The holder must call Release.
type Permit struct {
	limiter         *Limiter
	inFlightAtStart int // requests in flight when the permit was issued, including this one
	start           time.Time
	// expiresAt uses the monotonic clock of package time, because the clock passed to NewLimiter
	// may be wrong.
	expiresAt time.Time

	// The following fields are guarded by Limiter.mu.
	released   bool
	isOverdue  bool       // counted in Controller.numOverdue
	user       *userQueue // nil unless AcquireFair issued the permit
	prev, next *Permit
}

// NewLimiter returns a Limiter that measures latency with the clock now.
func NewLimiter(o Options, now func() time.Time) *Limiter {
	return &Limiter{
		now: now, maxWaiters: cmp.Or(o.MaxWaiters, maxWaiters), controller: NewController(o, now()),
		fair: fairQueue{users: map[string]*userQueue{}},
	}
}

// SetAllowance adds d to the latency thresholds and to the lifetime of permits. It is the time that
// a request may take because of distance rather than load.
func (l *Limiter) SetAllowance(d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.allowance = d
}

// Limit returns the current concurrency limit.
func (l *Limiter) Limit() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.controller.Limit()
}

// TryAcquire returns a permit, or a *LimitExceededError if the limit is reached. It does not block.
func (l *Limiter) TryAcquire() (*Permit, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if p := l.tryAcquireLocked(); p != nil {
		return p, nil
	}
	return nil, &LimitExceededError{Limit: l.controller.Limit()}
}

// Acquire blocks until a permit is available. It returns a *LimitExceededError if ctx is done first
// or the caller is evicted from a full queue. Recent waiters take priority over stale ones: under
// overload some requests must fail anyway, and strict FIFO order would serve all of them too late.
func (l *Limiter) Acquire(ctx context.Context) (*Permit, error) {
	l.mu.Lock()
	if p := l.tryAcquireLocked(); p != nil {
		l.mu.Unlock()
		return p, nil
	}
	if len(l.waiters) >= l.maxWaiters {
		l.waiters[0].permitCh <- nil
		l.waiters = slices.Delete(l.waiters, 0, 1)
	}
	w := &waiter{enqueuedAt: l.now(), permitCh: make(chan *Permit, 1)}
	l.waiters = append(l.waiters, w)
	l.mu.Unlock()
	select {
	case p := <-w.permitCh:
		if p != nil {
			return p, nil
		}
	case <-ctx.Done():
		l.cancelWait(w)
	}
	return nil, &LimitExceededError{Limit: l.Limit()}
}

// cancelWait removes w from the queue. If w has just been granted a permit, cancelWait releases
// that permit instead.
func (l *Limiter) cancelWait(w *waiter) {
	l.mu.Lock()
	defer l.mu.Unlock()
	// The oldest waiters usually time out first, so the search is short.
	if i := slices.Index(l.waiters, w); i >= 0 {
		l.waiters = slices.Delete(l.waiters, i, i+1)
		return
	}
	if p := <-w.permitCh; p != nil {
		p.releaseLocked(Failed)
	}
}

// tryAcquireLocked returns a permit, or nil if the limit is reached. The caller must hold l.mu.
func (l *Limiter) tryAcquireLocked() *Permit {
	now := l.now()
	inFlightAtStart := l.controller.tryAcquireIgnoring(now, l.fair.numPermits)
	if inFlightAtStart == 0 {
		return nil
	}
	return l.newPermitLocked(now, inFlightAtStart)
}

func (l *Limiter) newPermitLocked(now time.Time, inFlightAtStart int) *Permit {
	ttl := permitTTL + l.allowance
	p := &Permit{limiter: l, inFlightAtStart: inFlightAtStart, start: now, expiresAt: time.Now().Add(ttl),
		prev: l.newest}
	if l.newest == nil {
		l.oldest = p
	} else {
		l.newest.next = p
	}
	l.newest = p
	if l.expiryTimer == nil {
		l.expiryTimer = time.AfterFunc(ttl, l.expirePermits)
	}
	return p
}

// expirePermits releases the permits that have been held for permitTTL.
func (l *Limiter) expirePermits() {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	for l.oldest != nil && !now.Before(l.oldest.expiresAt) {
		l.oldest.releaseLocked(Expired)
	}
	l.expiryTimer = nil
	if l.oldest != nil {
		l.expiryTimer = time.AfterFunc(l.oldest.expiresAt.Sub(now), l.expirePermits)
	}
}

// AddQueueTime adds d to the latency that is recorded for p's request. d is how long the request
// waited before it acquired p.
func (p *Permit) AddQueueTime(d time.Duration) {
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	p.start = p.start.Add(-d)
}

// remove unlinks p from the list of active permits. The caller must hold l.mu.
func (l *Limiter) remove(p *Permit) {
	if p.prev == nil {
		l.oldest = p.next
	} else {
		p.prev.next = p.next
	}
	if p.next == nil {
		l.newest = p.prev
	} else {
		p.next.prev = p.prev
	}
	p.prev, p.next = nil, nil
}

// Release releases the permit and records the outcome. It is a no-op if p is nil or has already
// been released.
func (p *Permit) Release(outcome Outcome) {
	if p == nil {
		return
	}
	p.limiter.mu.Lock()
	defer p.limiter.mu.Unlock()
	p.releaseLocked(outcome)
}

func (p *Permit) releaseLocked(outcome Outcome) {
	l := p.limiter
	if p.isOverdue {
		p.isOverdue = false
		l.controller.numOverdue--
	}
	if p.released {
		return
	}
	p.released = true
	if outcome == Expired && p.user != nil {
		p.isOverdue = true
		l.controller.numOverdue++
	}
	l.remove(p)
	now := l.now()
	l.controller.Release(now, max(now.Sub(p.start)-l.allowance, 0), p.inFlightAtStart, outcome)
	if p.user != nil {
		l.fair.release(p.user)
	}
	l.grantFairLocked(now)
	for len(l.waiters) > 0 {
		next := l.tryAcquireLocked()
		if next == nil {
			return
		}
		i := l.nextWaiter(now)
		l.waiters[i].permitCh <- next // buffered, so this never blocks
		l.waiters = slices.Delete(l.waiters, i, i+1)
	}
}

// nextWaiter returns the index of the waiter to serve next.
//
// A waiter is stale if it has waited longer than waiterStaleAfter. nextWaiter normally picks the
// oldest waiter that is not stale. It picks the newest stale waiter, which has the most time left,
// in two cases: if all waiters are stale, and periodically so that stale waiters do not starve
// under slight overload.
func (q *waitQueue) nextWaiter(now time.Time) int {
	q.numGrants++
	i, _ := slices.BinarySearchFunc(q.waiters, now.Add(-waiterStaleAfter), func(w *waiter, at time.Time) int {
		return w.enqueuedAt.Compare(at)
	})
	if i == len(q.waiters) || i > 0 && q.numGrants%grantStaleWaiterEveryN == 0 {
		return i - 1
	}
	return i
}
