package client_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/client"
)

// In a burst, calls beyond the adaptive concurrency limit wait in the client.
func TestCallsWaitAtConcurrencyLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		var running, peak atomic.Int64
		cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method != "Put" {
				return nil
			}
			n := running.Add(1)
			defer running.Add(-1)
			for seen := peak.Load(); n > seen && !peak.CompareAndSwap(seen, n); seen = peak.Load() {
			}
			time.Sleep(20 * time.Millisecond)
			return nil
		})
		var calls sync.WaitGroup
		for i := range 300 {
			calls.Go(func() {
				if _, err := c.Put(t.Context(), bucket, client.NewKey(fmt.Sprint(i), ""), nil); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		// The limit may have grown a little meanwhile.
		if n := peak.Load(); n > 150 {
			t.Errorf("%d calls of 300 were in flight at once", n)
		}
	})
}

// A call that times out while waiting at the concurrency limit reports that it was not sent.
func TestConcurrencyLimitTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		cluster.Intercept(hangExceptRing)
		defer cluster.Intercept(nil)
		const calls = 500
		var running sync.WaitGroup
		var notSent atomic.Int64
		for i := range calls {
			running.Go(func() {
				_, err := c.Put(t.Context(), bucket, client.NewKey(fmt.Sprint(i), ""), nil,
					client.Timeout(100*time.Millisecond))
				if err == nil {
					t.Error("a call that hangs succeeded")
				}
				if errors.Is(err, client.ErrOverloaded) {
					notSent.Add(1)
					if errors.Is(err, client.ErrOutcomeUnknown) || !errors.Is(err, context.DeadlineExceeded) {
						t.Error(err)
					}
				}
			})
		}
		running.Wait()
		if n := notSent.Load(); n == 0 || n == calls {
			t.Errorf("%d of %d calls were not sent", n, calls)
		}
	})
}

func TestBurstIsWorkedOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := startCluster(t, 1)
		c := openClient(t, cluster)
		cluster.Intercept(delayGetsAndPuts(10 * time.Millisecond))
		var calls sync.WaitGroup
		var numFailed atomic.Int64
		for i := range 12_000 {
			calls.Go(func() {
				if _, err := c.Put(t.Context(), bucket, client.NewKey(fmt.Sprint(i), ""), nil); err != nil {
					numFailed.Add(1)
				}
			})
		}
		calls.Wait()
		if n := numFailed.Load(); n > 0 {
			t.Errorf("%d calls failed", n)
		}
		if n := c.Stats().Retries; n > 0 {
			t.Errorf("%d attempts were retried", n)
		}
	})
}
