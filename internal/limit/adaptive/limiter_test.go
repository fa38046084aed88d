package adaptive

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// saturatedLimiter returns a Limiter with a limit of two, and both of its permits.
func saturatedLimiter(t *testing.T) (g *Limiter, first, second *Permit) {
	t.Helper()
	g = NewLimiter(Options{Max: 2, Initial: 2, Min: 2}, time.Now)
	var permits [2]*Permit
	for i := range permits {
		p, err := g.TryAcquire()
		if err != nil {
			t.Fatal(err)
		}
		permits[i] = p
	}
	return g, permits[0], permits[1]
}

func TestLimiterRejectsWhenSaturated(t *testing.T) {
	g, first, _ := saturatedLimiter(t)
	var full *LimitExceededError
	if _, err := g.TryAcquire(); !errors.As(err, &full) || full.Limit != 2 || g.Limit() != 2 {
		t.Fatalf("third TryAcquire: %v", err)
	}
	for range 2 {
		first.Release(Done)
	}
	if _, err := g.TryAcquire(); err != nil {
		t.Fatal(err)
	}
	if _, err := g.TryAcquire(); err == nil {
		t.Fatal("ending a permit twice freed two slots")
	}
}

// TestQueueTimeCountsAsLatency checks that queue time counts as latency, even if the request itself is fast.
func TestQueueTimeCountsAsLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := NewLimiter(Options{Min: 1, Initial: 2, Max: 2}, time.Now)
		for range 400 {
			p, err := g.TryAcquire()
			if err != nil {
				t.Fatal(err)
			}
			p.AddQueueTime(time.Second)
			second, err := g.TryAcquire()
			time.Sleep(time.Millisecond)
			p.Release(DoneFastPath)
			if err == nil {
				second.AddQueueTime(time.Second)
				second.Release(DoneFastPath)
			}
		}
		if g.Limit() > 1 {
			t.Errorf("the limit is still %d", g.Limit())
		}
	})
}

func TestWaiterOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, first, second := saturatedLimiter(t)
		order := make(chan int, 8)
		var running sync.WaitGroup
		for i := range 8 {
			if i == 3 {
				time.Sleep(waiterStaleAfter + 1) // makes the first three waiters stale
			}
			running.Go(func() {
				p, err := g.Acquire(t.Context())
				if err != nil {
					t.Error(err)
					return
				}
				order <- i
				time.Sleep(time.Millisecond)
				p.Release(Done)
			})
			synctest.Wait()
		}
		first.Release(Done)
		for _, want := range []int{3, 4, 5, 2, 6, 7, 1, 0} {
			if got := <-order; got != want {
				t.Errorf("waiter %d was admitted, want %d", got, want)
			}
		}
		second.Release(Done)
		running.Wait()
	})
}

func TestAcquireStopsWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, first, second := saturatedLimiter(t)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		begun := time.Now()
		var full *LimitExceededError
		if _, err := g.Acquire(ctx); !errors.As(err, &full) || time.Since(begun) != 100*time.Millisecond {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
		first.Release(Done)
		second.Release(Done)
		if len(g.waiters) != 0 || g.controller.InFlight() != 0 {
			t.Errorf("%d waiters and %d requests in flight at the end", len(g.waiters), g.controller.InFlight())
		}
	})
}

func TestWaitersAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, _, _ := saturatedLimiter(t)
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		refused := make(chan time.Duration, maxWaiters+1)
		begun := time.Now()
		for range maxWaiters + 1 {
			go func() {
				if _, err := g.Acquire(ctx); err == nil {
					t.Error("Acquire succeeded on a saturated limiter")
				}
				refused <- time.Since(begun)
			}()
		}
		synctest.Wait()
		if len(refused) != 1 {
			t.Errorf("%d were refused at once, want 1", len(refused))
		}
		time.Sleep(time.Second)
	})
}

func TestHungRequestsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, first, second := saturatedLimiter(t)
		second.Release(Done)
		time.Sleep(permitTTL / 2)
		second, err := g.TryAcquire()
		if err != nil {
			t.Fatal(err)
		}
		begun := time.Now()
		third, err := g.Acquire(t.Context())
		if err != nil || time.Since(begun) != permitTTL/2 {
			t.Fatalf("after %v: %v", time.Since(begun), err)
		}
		for _, p := range []*Permit{first, second, third} {
			p.Release(Done)
		}
		if g.controller.InFlight() != 0 {
			t.Errorf("%d requests in flight at the end", g.controller.InFlight())
		}
	})
}
