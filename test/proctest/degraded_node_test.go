//go:build unix

package proctest

import (
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// TestLoadWithKilledNode kills one of five nodes under load. Strict quorums at N=3 must remain available.
func TestLoadWithKilledNode(t *testing.T) {
	long.Test(t)
	c := New(t, Options{})
	tr := newTraffic(c)
	// settle is how long operations may fail after the kill.
	const settle = 5 * time.Second
	lasts := settle + 3**loadTimeFlag
	result := make(chan loadPhase, 1)
	begun := time.Now()
	go func() { result <- tr.closedLoop(32, *loadTimeFlag+lasts) }()
	sleepUntil(t, begun.Add(*loadTimeFlag))
	killed := time.Now()
	c.Kill9(2)
	p := <-result
	tr.checkAvailable()

	window := p.startedBetween(killed, killed.Add(settle))
	after := p.startedBetween(killed.Add(settle), begun.Add(*loadTimeFlag+lasts))
	t.Logf("before:           %v", p.startedBetween(begun, killed))
	t.Logf("%v after kill: %v%s", settle, window, window.errorSummary())
	t.Logf("from then on:     %v%s", after, after.errorSummary())
	after.checkErrorCodes(t)
	if *enforceTargetsFlag && after.successRatio() < 0.999 {
		t.Errorf("%.3f %% of the operations succeeded with one node dead, want 99.9 %%", 100*after.successRatio())
	}
}

// slowDown lets a node run for only 1 ms in every 100 ms, which slows its disk, network and CPU work a
// hundredfold. The returned function restores full speed.
func (c *Cluster) slowDown(i int) (restoreSpeed func()) {
	const runs, rests = time.Millisecond, 99 * time.Millisecond
	stop := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		n := c.Servers[i]
		defer func() { _ = n.Signal(syscall.SIGCONT) }() // fails only if the node has exited
		for {
			if n.Signal(syscall.SIGSTOP) != nil {
				return
			}
			select {
			case <-stop:
				return
			case <-time.After(rests):
			}
			if n.Signal(syscall.SIGCONT) != nil {
				return
			}
			time.Sleep(runs)
		}
	})
	restoreSpeed = sync.OnceFunc(func() {
		close(stop)
		running.Wait()
	})
	c.t.Cleanup(restoreSpeed)
	return restoreSpeed
}

// TestLoadWithSlowNode repeatedly slows one of five nodes a hundredfold, and compares throughput and p99
// latency with the healthy periods in between.
func TestLoadWithSlowNode(t *testing.T) {
	if !*enforceTargetsFlag {
		t.Skip("performance test: run it with -strict-figures")
	}
	c := New(t, Options{})
	tr := newTraffic(c)
	const rounds, callers = 3, 32
	var rates, tails []float64
	for range rounds {
		healthy := tr.closedLoop(callers, *loadTimeFlag)
		restoreSpeed := c.slowDown(2)
		slowed := tr.closedLoop(callers, *loadTimeFlag)
		restoreSpeed()
		t.Logf("healthy:  %v%s", healthy, healthy.errorSummary())
		t.Logf("one slow: %v%s", slowed, slowed.errorSummary())
		rates = append(rates, slowed.rate()/healthy.rate())
		tails = append(tails, float64(slowed.percentile(0.99))/float64(healthy.percentile(0.99)))
		c.WaitReady()
		time.Sleep(2 * time.Second) // let the clients notice the recovery too
	}
	t.Logf("with one node slow: throughput %.2f times, p99 %.2f times that without; %.2f, %.2f", median(rates), median(tails), rates, tails)
	const minRateRatio, maxP99Ratio = 0.7, 3.0
	if got := median(rates); got < minRateRatio {
		t.Errorf("throughput was %.2f times the healthy one, want %.2f", got, minRateRatio)
	}
	if got := median(tails); got > maxP99Ratio {
		t.Errorf("p99 was %.2f times the healthy one, want %.2f at most", got, maxP99Ratio)
	}
}
