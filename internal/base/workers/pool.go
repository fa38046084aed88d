// Package workers provides a goroutine pool and small concurrency helpers. Pool reuses goroutines
// to avoid stack growth: a new goroutine copies its stack several times while serving a request,
// whereas a reused one already has a large enough stack. LazyContext is a deadline context that
// usually needs no timer.
package workers

import (
	"sync"
	"time"
)

// Pool keeps goroutines for reuse. It is safe for concurrent use.
//
// Pool limits the number of retained goroutines, not concurrency. Admission control is left to the
// caller, which knows how to reject excess work.
type Pool struct {
	maxWorkers  int
	idleTimeout time.Duration

	mu         sync.Mutex
	numWorkers int // number of workers, busy or idle
	// idleWorkers is a stack of idle workers. LIFO order leaves surplus workers idle, so that sweep
	// can stop them.
	idleWorkers []worker
	// minIdleSinceSweep is the minimum of len(idleWorkers) since the last sweep. That many workers
	// were never needed in that time, so the next sweep stops them.
	minIdleSinceSweep int
	sweepTimer        *time.Timer // nil unless a sweep is scheduled
	closed            bool

	wg sync.WaitGroup // tracks workers, temporary goroutines and the sweep timer
}

// worker is the channel on which a pooled goroutine receives functions; closing it stops the
// goroutine. Its capacity is 1, so sending to an idle worker never blocks.
type worker chan func()

// New returns an empty pool that retains at most max goroutines. An unused goroutine stops after a
// time between idle and 2*idle. If max or idle is zero, Pool.Go starts a new goroutine on each
// call.
func New(max int, idle time.Duration) *Pool {
	if idle <= 0 {
		max = 0
	}
	return &Pool{maxWorkers: max, idleTimeout: idle}
}

// Go runs f on an idle or new worker, or on a temporary goroutine if the maximum number of workers
// is busy. It never blocks. Once Close has been called, only functions running in the pool may call
// Go.
func (p *Pool) Go(f func()) {
	p.mu.Lock()
	if last := len(p.idleWorkers) - 1; last >= 0 {
		w := p.idleWorkers[last]
		p.idleWorkers[last] = nil
		p.idleWorkers = p.idleWorkers[:last]
		p.minIdleSinceSweep = min(p.minIdleSinceSweep, last)
		p.mu.Unlock()
		w <- f
		return
	}
	keep := p.numWorkers < p.maxWorkers && !p.closed
	if keep {
		p.numWorkers++
	}
	p.mu.Unlock()
	if !keep {
		p.wg.Go(f)
		return
	}
	w := make(worker, 1)
	w <- f
	p.wg.Go(func() { p.runWorker(w) })
}

// Close waits until every function has returned and every goroutine has ended.
func (p *Pool) Close() {
	p.mu.Lock()
	p.closed = true
	p.stopIdle(len(p.idleWorkers))
	if p.sweepTimer != nil && p.sweepTimer.Stop() {
		p.sweepTimer = nil
		p.wg.Done()
	}
	p.mu.Unlock()
	p.wg.Wait()
}

// runWorker runs the functions sent to w until w or the pool is closed.
func (p *Pool) runWorker(w worker) {
	defer p.onWorkerExit() // deferred because f may call runtime.Goexit
	for f := range w {
		f()
		if !p.park(w) {
			return
		}
	}
}

func (p *Pool) onWorkerExit() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.numWorkers--
}

// park adds w to the idle workers. It returns false if the pool is closed.
func (p *Pool) park(w worker) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return false
	}
	p.idleWorkers = append(p.idleWorkers, w)
	if p.sweepTimer == nil {
		p.minIdleSinceSweep = 0
		p.scheduleSweep()
	}
	return true
}

// scheduleSweep starts the timer that stops unused workers. The caller must hold p.mu.
func (p *Pool) scheduleSweep() {
	p.wg.Add(1)
	p.sweepTimer = time.AfterFunc(p.idleTimeout, p.sweepIdleWorkers)
}

// sweepIdleWorkers stops the workers that have been idle since the previous sweep. A periodic sweep
// is cheaper than resetting a per-worker timer for every function.
func (p *Pool) sweepIdleWorkers() {
	defer p.wg.Done()
	p.mu.Lock()
	defer p.mu.Unlock()
	p.sweepTimer = nil
	if p.closed {
		return
	}
	p.stopIdle(p.minIdleSinceSweep)
	p.minIdleSinceSweep = len(p.idleWorkers)
	if p.minIdleSinceSweep > 0 {
		p.scheduleSweep()
	}
}

// stopIdle stops the n workers that have been idle the longest. The caller must hold p.mu.
func (p *Pool) stopIdle(n int) {
	for _, w := range p.idleWorkers[:n] {
		close(w)
	}
	left := copy(p.idleWorkers, p.idleWorkers[n:])
	clear(p.idleWorkers[left:])
	p.idleWorkers = p.idleWorkers[:left]
}
