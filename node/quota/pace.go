package quota

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
)

const (
	// maxPause is the longest time between two paced requests of a class, whatever the debt. One batch or
	// one large item can cost more than a client's timeout, and must not make the next request fail.
	maxPause = 4 * time.Second
	// maxPacedDebt, as a time at the cluster's limit, bounds the debt that such requests accumulate.
	maxPacedDebt = 30 * time.Second
	// maxWaiting limits a user's waiting requests of one class.
	maxWaiting = 256

	// A program that keeps more deletes outstanding than its quota allows within its timeout cannot be slowed
	// down to the quota without failing. Deletes that have waited for overdueAfter therefore start in debt, at
	// one item per overdueItemTime. That is the rate that maxPause allows the largest batches anyway.
	overdueAfter    = 3 * time.Second
	maxBatchItems   = 1000
	overdueItemTime = maxPause / maxBatchItems

	// A paced page reads 1/pagesPerSecond of the limit on bytes, so that other users see no long bursts.
	pagesPerSecond = 4
	minPageBytes   = 4 << 10
	minPageItems   = 16
)

// Work is what a paced request is known to cost before it runs.
type Work struct {
	Class        Class
	Items, Bytes int
	// IsRange makes the request prepay the cost of the previous range request. All waiting requests would
	// otherwise start as soon as the debt is repaid, because each is charged only afterward.
	IsRange bool
	// RemovesReadBytes is set for an unconditional delete, which cannot read the same value again.
	RemovesReadBytes bool
}

// TryPace is like Pace, but returns false instead of waiting.
func (u *User) TryPace(w Work) (paid int, ok bool) {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	a := &u.allowances[w.Class]
	// A read needs only bytes, so it passes the deletes that wait for the limit on requests.
	mayPass := a.numWaiting == 0 || w.Items == 0 && a.bytes.wait() == 0
	if !mayPass || u.pauseLocked(w) > 0 {
		return 0, false
	}
	return u.startLocked(w), true
}

// HasWaiting reports whether any request of a class waits in Pace.
func (u *User) HasWaiting(class Class) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.allowances[class].numWaiting > 0
}

// StartOverdue is like Pace for a request that cannot wait any longer. It starts only deletes that have
// waited for long.
func (u *User) StartOverdue(w Work, waited time.Duration) (paid int, _ error) {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	a := &u.allowances[w.Class]
	isEligible := w.Items > 0 && (w.RemovesReadBytes || a.bytes.wait() == 0)
	if !isEligible || waited < overdueAfter || u.overdueUntil.Sub(u.refilledAt) >= maxPause {
		return 0, u.rejectLocked(a, w.Items, w.Bytes)
	}
	return u.startLocked(w), nil
}

// Pace waits, in order of arrival, until the allowance admits w. It returns the bytes that it has charged,
// which the caller must pass to Settle. It fails with RATE_QUOTA if ctx is canceled or too many requests wait.
// At the deadline of ctx, StartOverdue decides.
func (u *User) Pace(ctx context.Context, w Work) (paid int, _ error) {
	a := &u.allowances[w.Class]
	start := time.Now()
	u.mu.Lock()
	a.numWaiting++
	ok := a.numWaiting <= maxWaiting
	u.mu.Unlock()
	if ok {
		paid, ok = u.waitInQueue(ctx, w)
	}
	u.mu.Lock()
	a.numWaiting--
	u.mu.Unlock()
	if ok {
		return paid, nil
	}
	var waited time.Duration
	if errors.Is(ctx.Err(), context.DeadlineExceeded) {
		waited = time.Since(start)
	}
	return u.StartOverdue(w, waited)
}

func (u *User) waitInQueue(ctx context.Context, w Work) (paid int, ok bool) {
	release, err := workers.Acquire(ctx, u.allowances[w.Class].head)
	if err != nil {
		return 0, false
	}
	defer release()
	for {
		u.lockAndUpdate()
		pause := u.pauseLocked(w)
		if pause <= 0 {
			defer u.mu.Unlock()
			return u.startLocked(w), true
		}
		u.mu.Unlock()
		if !workers.Sleep(ctx, pause) {
			return 0, false
		}
	}
}

// pauseLocked returns a positive time if w must wait.
func (u *User) pauseLocked(w Work) time.Duration {
	a := &u.allowances[w.Class]
	pause := a.bytes.wait()
	if w.Items > 0 {
		pause = a.wait()
	}
	return min(pause, a.admittedAt.Add(maxPause).Sub(u.refilledAt))
}

func (u *User) startLocked(w Work) (paid int) {
	a := &u.allowances[w.Class]
	// Reads that ignore the debt in requests must not postpone the deletes that wait for it.
	if w.Items > 0 || a.requests.wait() == 0 || a.bytes.wait() > 0 {
		a.admittedAt = u.refilledAt
	}
	if w.Items > 0 && a.wait() > 0 {
		items := w.Items
		if w.IsRange {
			items, _ = u.PageLimits(maxBatchItems, 0)
		}
		backlog := max(u.overdueUntil.Sub(u.refilledAt), 0) + time.Duration(items)*overdueItemTime
		u.overdueUntil = u.refilledAt.Add(min(backlog, 2*maxPause))
	}
	paid = w.Bytes
	if w.IsRange {
		paid += min(a.rangeBytes, int(a.bytes.limit))
	}
	u.chargeLocked(w.Class, w.Items, paid)
	return paid
}

// Settle charges w, which is the actual cost of a request, less the bytes that it has paid.
func (u *User) Settle(w Work, paid int) {
	u.lockAndUpdate()
	defer u.mu.Unlock()
	if w.IsRange {
		u.allowances[w.Class].rangeBytes = w.Bytes
	}
	u.chargeLocked(w.Class, w.Items, w.Bytes-paid)
}

// PageLimits lowers the limits of a page, so that a paced request deletes at most a second's worth of
// items and reads a fraction of a second's worth of bytes.
func (u *User) PageLimits(items, bytes int) (_, _ int) {
	quota := u.rates.quotas()[u.name]
	if limit := uint64(quota.RequestsPerSecond); limit != 0 {
		items = int(min(uint64(items), max(limit, minPageItems)))
	}
	if limit := uint64(quota.BytesPerSecond); limit != 0 {
		bytes = int(min(uint64(bytes), max(limit/pagesPerSecond, minPageBytes)))
	}
	return items, bytes
}
