package workers

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// ParallelFor makes each call exactly once, at its maximum concurrency, and returns its workers to
// the pool.
func TestParallelFor(t *testing.T) {
	for _, n := range []int{0, 1, parallelForConcurrency, 3*parallelForConcurrency + 1} {
		synctest.Test(t, func(t *testing.T) {
			p := New(1000, time.Hour)
			defer p.Close()
			calls := make([]atomic.Int32, n)
			began := time.Now()
			p.ParallelFor(n, func(i int) {
				time.Sleep(time.Second)
				calls[i].Add(1)
			})
			for i := range calls {
				if got := calls[i].Load(); got != 1 {
					t.Errorf("call %d of %d was made %d times", i, n, got)
				}
			}
			if took, want := time.Since(began),
				time.Duration((n+parallelForConcurrency-1)/parallelForConcurrency)*time.Second; took != want {
				t.Errorf("%d calls of a second took %v, want %v", n, took, want)
			}
			synctest.Wait()
			checkWorkerCounts(t, p, min(n, parallelForConcurrency), min(n, parallelForConcurrency))
		})
	}
}
