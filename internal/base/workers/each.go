package workers

import (
	"sync"
	"sync/atomic"
)

// parallelForConcurrency is the maximum number of concurrent calls made by ParallelFor.
const parallelForConcurrency = 64

// ParallelFor calls f(i) for each i in [0, n) with bounded concurrency and waits for all calls to
// return.
func ParallelFor(n int, f func(int)) { New(0, 0).ParallelFor(n, f) }

// ParallelFor is like the package-level ParallelFor but runs on the pool's workers, which avoids
// the cost of growing new goroutine stacks.
func (p *Pool) ParallelFor(n int, f func(int)) {
	var next atomic.Int64
	var running sync.WaitGroup
	work := func() {
		defer running.Done()
		for i := int(next.Add(1) - 1); i < n; i = int(next.Add(1) - 1) {
			f(i)
		}
	}
	for range min(n, parallelForConcurrency) {
		running.Add(1)
		p.Go(work)
	}
	running.Wait()
}
