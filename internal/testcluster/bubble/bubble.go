// Package bubble runs a test in a testing/synctest bubble, and ends the test binary with a diagnosis if
// the test hangs. synctest detects no hang in a cluster, whose timers never stop.
package bubble

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// tick is the resolution with which the watchdog sees fake time.
const tick = time.Second

// Test is synctest.Test with a watchdog. The test counts as hung once it has taken both an hour of fake
// time and ten minutes of real time. It also does if its clock stands still: for two minutes with all
// goroutines blocked, or else for ten minutes.
func Test(t *testing.T, f func(*testing.T)) {
	t.Helper()
	TestLasting(t, 0, f)
}

// TestLasting is Test for a test that is busy for d of fake time, which on a slow machine can take more
// than ten minutes of real time. The watchdog's hour begins after d.
func TestLasting(t *testing.T, d time.Duration, f func(*testing.T)) {
	t.Helper()
	w := watchdog{interval: 20 * time.Second, maxFakeTime: d + time.Hour, patience: 30, patienceIfBlocked: 6}
	w.onHang = func(h hang) {
		// The hung test cannot be made to return, so t could not report it.
		fmt.Fprintf(os.Stderr, "%s--- FAIL: %s (hung)\n%s", h.stacks(), t.Name(), h.summary())
		os.Exit(1)
	}
	w.run(t, f)
}

// watchdog observes one bubble from outside.
type watchdog struct {
	interval    time.Duration // the real time between two checks
	maxFakeTime time.Duration
	// patience is the number of checks for which the clock may stand still, and before which maxFakeTime
	// does not apply. patienceIfBlocked limits those that also find every goroutine blocked.
	patience, patienceIfBlocked int
	onHang                      func(hang)

	bubbleID atomic.Value // a string
	ticks    atomic.Int64
}

func (w *watchdog) run(t *testing.T, f func(*testing.T)) {
	t.Helper()
	var watching sync.WaitGroup
	defer watching.Wait()
	done := make(chan struct{})
	defer close(done)
	// A process's first timer takes a lock. If the bubble had to wait for it, a replay would diverge.
	timer := time.NewTimer(w.interval)
	watching.Go(func() { w.watch(timer, done) })
	synctest.Test(t, func(t *testing.T) {
		w.bubbleID.Store(currentBubbleID())
		stop := make(chan struct{})
		t.Cleanup(func() { close(stop) }) // runs after the cleanups of f, which can hang too
		go w.countTicks(stop)
		f(t)
	})
}

// countTicks runs in the bubble.
func (w *watchdog) countTicks(stop <-chan struct{}) {
	ticker := time.NewTicker(tick)
	defer ticker.Stop()
	for {
		select {
		case <-stop:
			return
		case <-ticker.C:
			w.ticks.Add(1)
		}
	}
}

// watch runs outside the bubble.
func (w *watchdog) watch(timer *time.Timer, done <-chan struct{}) {
	var previous time.Duration
	var stalledChecks, blockedChecks int
	for checks := 1; ; checks++ {
		timer.Reset(w.interval)
		select {
		case <-done:
			return
		case <-timer.C:
		}
		elapsed := time.Duration(w.ticks.Load()) * tick
		if elapsed != previous {
			previous, stalledChecks, blockedChecks = elapsed, 0, 0
			if elapsed > w.maxFakeTime && checks >= w.patience {
				reason := fmt.Sprintf("the test still runs after %v of fake time", elapsed)
				w.onHang(hang{reason, w.goroutines(), goroutine.runsTestCode})
				return
			}
			continue
		}
		all := w.goroutines()
		stalledChecks++
		blockedChecks++
		if !slices.ContainsFunc(all, goroutine.stopsClock) || slices.ContainsFunc(all, goroutine.isActive) {
			blockedChecks = 0
		}
		if blockedChecks >= w.patienceIfBlocked || stalledChecks >= w.patience {
			w.onHang(hang{fmt.Sprintf("these goroutines stop the fake clock at %v", elapsed), all, goroutine.stopsClock})
			return
		}
	}
}

func (w *watchdog) goroutines() []goroutine {
	id, _ := w.bubbleID.Load().(string)
	return goroutinesOf(id)
}
