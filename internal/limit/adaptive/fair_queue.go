package adaptive

import (
	"cmp"
	"context"
	"slices"
	"time"
)

// WaiterOverheadBytes estimates the memory of a waiting request apart from its message, mainly its stack.
const WaiterOverheadBytes = 16 << 10

// fairQueue is the state of AcquireFair. It is guarded by Limiter.mu.
type fairQueue struct {
	users      map[string]*userQueue // the users that have permits or waiters
	backlogged []*userQueue          // the users that have waiters, least recently served first
	numPermits int
	bytes      int // of all waiters
}

type userQueue struct {
	waitQueue
	name       string
	numPermits int
	bytes      int // of the waiters
}

// AcquireFair is like Acquire for a server with several users. It waits for at most maxWait. size is the
// memory of the request, which counts toward Options.MaxQueuedBytes. A free permit goes to the user who holds
// the fewest, and a full queue evicts requests of the user who occupies most of it.
//
// Under overload, waiters take every permit as soon as it is free. TryAcquire would then always fail, so it
// ignores their permits. AcquireFair yields to it, but always gets half of the limit.
func (l *Limiter) AcquireFair(ctx context.Context, user string, size int, maxWait time.Duration) (*Permit, error) {
	l.mu.Lock()
	now := l.now()
	l.controller.maybeEndWindow(now)
	l.grantFairLocked(now) // the limit may have risen
	u := l.fair.user(user)
	if l.hasFairPermitLocked() {
		defer l.mu.Unlock()
		return l.issueFairLocked(u, now), nil
	}
	w := &waiter{enqueuedAt: now, permitCh: make(chan *Permit, 1), bytes: size + WaiterOverheadBytes}
	l.fair.push(u, w, l.controller.opts.MaxQueuedBytes)
	l.mu.Unlock()

	timeout := time.NewTimer(maxWait)
	defer timeout.Stop()
	var p *Permit
	select {
	case p = <-w.permitCh:
	case <-timeout.C:
		p = l.endFairWait(u, w)
	case <-ctx.Done():
		p = l.endFairWait(u, w)
	}
	// On a busy node, the caller can leave between the grant and this goroutine's turn to run.
	if p == nil || ctx.Err() != nil {
		p.Release(Failed)
		return nil, &LimitExceededError{Limit: l.Limit()}
	}
	return p, nil
}

// endFairWait removes w from the queue, or returns the permit that it has just been granted.
func (l *Limiter) endFairWait(u *userQueue, w *waiter) *Permit {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(u.waiters, w); i >= 0 {
		l.fair.remove(u, i)
		return nil
	}
	return <-w.permitCh
}

func (l *Limiter) hasFairPermitLocked() bool {
	limit := l.controller.Limit()
	return l.controller.InFlight() < limit || 2*l.fair.numPermits < limit
}

func (l *Limiter) issueFairLocked(u *userQueue, now time.Time) *Permit {
	p := l.newPermitLocked(now, l.controller.admit())
	p.user = u
	u.numPermits++
	l.fair.numPermits++
	return p
}

// grantFairLocked passes the free permits to waiters.
func (l *Limiter) grantFairLocked(now time.Time) {
	q := &l.fair
	for len(q.backlogged) > 0 && l.hasFairPermitLocked() {
		u := slices.MinFunc(q.backlogged, func(a, b *userQueue) int { return cmp.Compare(a.numPermits, b.numPermits) })
		q.backlogged = append(without(q.backlogged, u), u)
		p := l.issueFairLocked(u, now)
		q.remove(u, u.nextWaiter(now)).permitCh <- p
	}
}

func (q *fairQueue) user(name string) *userQueue {
	u := q.users[name]
	if u == nil {
		u = &userQueue{name: name}
		q.users[name] = u
	}
	return u
}

// push adds w, and evicts waiters while they exceed maxBytes.
func (q *fairQueue) push(u *userQueue, w *waiter, maxBytes int) {
	if len(u.waiters) == 0 {
		q.backlogged = append(q.backlogged, u)
	}
	u.waiters = append(u.waiters, w)
	u.bytes += w.bytes
	q.bytes += w.bytes
	for q.bytes > maxBytes {
		largest := slices.MaxFunc(q.backlogged, func(a, b *userQueue) int { return cmp.Compare(a.bytes, b.bytes) })
		q.remove(largest, 0).permitCh <- nil
	}
}

// remove takes waiter i of u out of the queue.
func (q *fairQueue) remove(u *userQueue, i int) *waiter {
	w := u.waiters[i]
	u.waiters = slices.Delete(u.waiters, i, i+1)
	u.bytes -= w.bytes
	q.bytes -= w.bytes
	if len(u.waiters) == 0 {
		q.backlogged = without(q.backlogged, u)
	}
	q.forgetIfIdle(u)
	return w
}

func (q *fairQueue) release(u *userQueue) {
	u.numPermits--
	q.numPermits--
	q.forgetIfIdle(u)
}

func (q *fairQueue) forgetIfIdle(u *userQueue) {
	if u.numPermits == 0 && len(u.waiters) == 0 {
		delete(q.users, u.name)
	}
}

func without(users []*userQueue, u *userQueue) []*userQueue {
	i := slices.Index(users, u)
	return slices.Delete(users, i, i+1)
}
