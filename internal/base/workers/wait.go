package workers

import (
	"context"
	"time"
)

// Sleep blocks for d. It returns false if ctx is done first.
func Sleep(ctx context.Context, d time.Duration) bool { return SleepOrWake(ctx, d, nil) }

// SleepOrWake is like Sleep but also returns true early on a signal from wake. It suits loops that
// run both periodically and on demand.
func SleepOrWake(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-wake:
	case <-timer.C:
	}
	return true
}

// Notify signals c, which should have capacity 1, without blocking. Pending signals are coalesced.
func Notify(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Acquire takes a slot of the channel semaphore sem, blocking until one is free or ctx is done. It
// returns a function that releases the slot.
func Acquire(ctx context.Context, sem chan struct{}) (release func(), err error) {
	select {
	case sem <- struct{}{}:
		return func() { <-sem }, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// Await makes an asynchronous operation synchronous. It calls start, blocks until done is called,
// and returns done's arguments. done must be called exactly once, from any goroutine.
func Await[Result any](start func(done func(Result, error))) (Result, error) {
	type outcome struct {
		result Result
		err    error
	}
	ended := make(chan outcome, 1)
	start(func(result Result, err error) { ended <- outcome{result, err} })
	o := <-ended
	return o.result, o.err
}
