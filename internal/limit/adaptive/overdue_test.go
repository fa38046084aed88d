package adaptive

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// Requests arrive so slowly that their unexpired permits never fill half of the limit.
func TestBacklogOfExpiredPermitsLowersLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const serviceTime, numRequests = 10 * time.Millisecond, 6000
		l := NewLimiter(Options{Min: 16, Initial: 256, Max: 2048, MaxQueuedBytes: 1 << 30}, time.Now)
		cpu := make(chan struct{}, 1)
		var numTimely atomic.Int64
		var wg sync.WaitGroup
		for range numRequests {
			time.Sleep(serviceTime / 2)
			wg.Go(func() {
				start := time.Now()
				p, err := l.AcquireFair(t.Context(), "", 0, 4*time.Second)
				if err != nil {
					return
				}
				cpu <- struct{}{}
				time.Sleep(serviceTime)
				<-cpu
				p.Release(Done)
				p.Release(Done)
				if time.Since(start) < time.Second {
					numTimely.Add(1)
				}
			})
		}
		wg.Wait()
		if got, capacity := numTimely.Load(), int64(numRequests/2); got < capacity*8/10 {
			t.Errorf("%d timely successes at a capacity of %d", got, capacity)
		}
		if n := l.controller.numOverdue; n != 0 {
			t.Errorf("%d requests still count as overdue", n)
		}
	})
}
