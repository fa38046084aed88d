package adaptive

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

const (
	fairLimit   = 4
	fairWaiters = 10
	fairWait    = 50 * time.Millisecond
)

// testFair runs a test, and then checks that the limiter retains nothing.
func testFair(t *testing.T, test func(*testing.T, *Limiter)) {
	synctest.Test(t, func(t *testing.T) {
		l := NewLimiter(Options{Min: fairLimit, Max: fairLimit, MaxQueuedBytes: fairWaiters * WaiterOverheadBytes}, time.Now)
		test(t, l)
		time.Sleep(3 * permitTTL)
		l.mu.Lock()
		defer l.mu.Unlock()
		if q := l.fair; len(q.users)+len(q.backlogged)+q.bytes+q.numPermits != 0 {
			t.Errorf("the idle queue is %+v", q)
		}
	})
}

type fairResults struct {
	permits chan *Permit
	errs    chan error
}

func startFair(ctx context.Context, l *Limiter, user string, n, size int) fairResults {
	r := fairResults{make(chan *Permit, n), make(chan error, n)}
	for range n {
		go func() {
			if p, err := l.AcquireFair(ctx, user, size, fairWait); err != nil {
				r.errs <- err
			} else {
				r.permits <- p
			}
		}()
	}
	synctest.Wait()
	return r
}

func (r fairResults) want(t *testing.T, permits, rejections int) {
	t.Helper()
	if synctest.Wait(); len(r.permits) != permits || len(r.errs) != rejections {
		t.Fatalf("%d permits and %d rejections, want %d and %d", len(r.permits), len(r.errs), permits, rejections)
	}
}

func TestFairQueueDividesPermits(t *testing.T) {
	testFair(t, func(t *testing.T, l *Limiter) {
		heavy := startFair(t.Context(), l, "heavy", fairLimit+fairWaiters, 0)
		heavy.want(t, fairLimit, 0)
		light := startFair(t.Context(), l, "light", 3, 0)
		heavy.want(t, fairLimit, 3) // evicted
		for range 3 {
			(<-heavy.permits).Release(Done)
		}
		light.want(t, 2, 0)
		heavy.want(t, 2, 3)
		time.Sleep(fairWait)
		light.want(t, 2, 1)
		heavy.want(t, 2, fairWaiters-1)
	})
}

func TestFairQueueBoundsBytes(t *testing.T) {
	testFair(t, func(t *testing.T, l *Limiter) {
		ctx, cancel := context.WithCancel(t.Context())
		r := startFair(ctx, l, "", fairLimit+fairWaiters, WaiterOverheadBytes)
		r.want(t, fairLimit, fairWaiters/2)
		cancel()
		r.want(t, fairLimit, fairWaiters)
	})
}

func TestFairQueueAndTryAcquireDoNotStarveEachOther(t *testing.T) {
	testFair(t, func(t *testing.T, l *Limiter) {
		r := startFair(t.Context(), l, "", fairLimit+fairWaiters, 0)
		for i := range fairLimit + 1 {
			if _, err := l.TryAcquire(); (err == nil) != (i < fairLimit) {
				t.Fatalf("TryAcquire %d: %v", i, err)
			}
		}
		for range fairLimit {
			(<-r.permits).Release(Done)
		}
		r.want(t, fairLimit/2, 0)
	})
}
