package workers

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// workerCounts returns the total number of workers and the number of idle ones.
func (p *Pool) workerCounts() (count, free int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.numWorkers, len(p.idleWorkers)
}

func checkWorkerCounts(t *testing.T, p *Pool, count, free int) {
	t.Helper()
	if c, f := p.workerCounts(); c != count || f != free {
		t.Errorf("%d workers of which %d are free, want %d and %d", c, f, count, free)
	}
}

// runConcurrently runs n functions concurrently and waits until they have returned and their
// workers are idle.
func runConcurrently(p *Pool, n int) {
	release := make(chan struct{})
	for range n {
		p.Go(func() { <-release })
	}
	synctest.Wait()
	close(release)
	synctest.Wait()
}

func TestWorkersAreReused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(8, time.Minute)
		defer p.Close()
		ids := make(map[string]bool)
		for range 100 {
			p.Go(func() { ids[goroutineID()] = true })
			synctest.Wait()
		}
		if len(ids) != 1 {
			t.Errorf("sequential calls used %d goroutines, want 1", len(ids))
		}
		checkWorkerCounts(t, p, 1, 1)
	})
}

// goroutineID returns the stack trace header, which identifies the calling goroutine.
func goroutineID() string {
	var b [64]byte
	head := string(b[:runtime.Stack(b[:], false)])
	for i := range head {
		if head[i] == '[' {
			return head[:i]
		}
	}
	return head
}

// Functions beyond the worker limit still start immediately, but their goroutines are not retained.
func TestPoolKeepsAtMostMaxWorkers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(3, time.Minute)
		defer p.Close()
		var started atomic.Int32
		release := make(chan struct{})
		for range 10 {
			p.Go(func() { started.Add(1); <-release })
		}
		synctest.Wait()
		if started.Load() != 10 {
			t.Errorf("%d of 10 functions have begun", started.Load())
		}
		checkWorkerCounts(t, p, 3, 0)
		close(release)
		synctest.Wait()
		checkWorkerCounts(t, p, 3, 3)
	})
}

func TestIdleWorkersExit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = time.Second
		p := New(8, idle)
		defer p.Close()
		runConcurrently(p, 8)
		checkWorkerCounts(t, p, 8, 8)
		// This load needs only two workers. They stay alive while it lasts, and the other six exit.
		for range 40 {
			time.Sleep(idle / 10)
			runConcurrently(p, 2)
		}
		checkWorkerCounts(t, p, 2, 2)
		time.Sleep(3 * idle)
		checkWorkerCounts(t, p, 0, 0)
		// The empty pool grows again.
		runConcurrently(p, 4)
		checkWorkerCounts(t, p, 4, 4)
	})
}

// A worker that has just become idle is kept for at least the idle timeout.
func TestWorkersSurviveUntilIdleTimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = time.Second
		p := New(8, idle)
		defer p.Close()
		runConcurrently(p, 1) // starts the periodic sweep for idle workers
		time.Sleep(idle - time.Millisecond)
		runConcurrently(p, 5)
		time.Sleep(idle - time.Millisecond) // one sweep runs meanwhile
		checkWorkerCounts(t, p, 5, 5)
	})
}

func TestCloseWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(2, time.Minute)
		runConcurrently(p, 2)
		var ended atomic.Int32
		for range 5 { // two run on pooled workers, three on extra goroutines
			p.Go(func() {
				time.Sleep(time.Second)
				p.Go(func() { // a running function may submit more work during Close
					time.Sleep(time.Second)
					ended.Add(1)
				})
			})
		}
		p.Close()
		if ended.Load() != 5 {
			t.Errorf("Close returned after %d of 5 functions", ended.Load())
		}
		checkWorkerCounts(t, p, 0, 0)
	})
}

// A function that calls runtime.Goexit, as t.Fatal does, terminates only its own worker.
func TestGoexitEndsOnlyItsWorker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(1, time.Minute)
		defer p.Close()
		for range 3 {
			p.Go(runtime.Goexit)
			synctest.Wait()
			checkWorkerCounts(t, p, 0, 0)
		}
		runConcurrently(p, 1)
		checkWorkerCounts(t, p, 1, 1)
	})
}

func TestZeroLimitsKeepNoWorkers(t *testing.T) {
	for _, p := range []*Pool{New(0, time.Second), New(4, 0)} {
		done := make(chan struct{})
		p.Go(func() { close(done) })
		<-done
		checkWorkerCounts(t, p, 0, 0)
		p.Close()
	}
}

// Every function runs exactly once while workers start and exit.
func TestConcurrentGo(t *testing.T) {
	p := New(4, time.Millisecond)
	const callers, each = 8, 2000
	var ran [callers * each]atomic.Int32
	var wg sync.WaitGroup
	for c := range callers {
		wg.Go(func() {
			for i := range each {
				p.Go(func() { ran[c*each+i].Add(1) })
				if i%500 == 0 {
					time.Sleep(2 * time.Millisecond) // let some idle workers exit
				}
			}
		})
	}
	wg.Wait()
	p.Close()
	for i := range ran {
		if n := ran[i].Load(); n != 1 {
			t.Fatalf("function %d ran %d times", i, n)
		}
	}
}

// growStack recurses to outgrow a goroutine's initial stack.
//
//go:noinline
func growStack(n int) byte {
	var frame [512]byte
	frame[n%len(frame)] = byte(n)
	if n == 0 {
		return frame[0]
	}
	return frame[n%len(frame)] + growStack(n-1)
}

func benchmarkSpawn(b *testing.B, run func(f func())) {
	var wg sync.WaitGroup
	for b.Loop() {
		for range 64 {
			wg.Add(1)
			run(func() { growStack(20); wg.Done() })
		}
		wg.Wait()
	}
}

func BenchmarkGoStatement(b *testing.B) { benchmarkSpawn(b, func(f func()) { go f() }) }

func BenchmarkPool(b *testing.B) {
	p := New(1024, time.Second)
	defer p.Close()
	benchmarkSpawn(b, p.Go)
}
