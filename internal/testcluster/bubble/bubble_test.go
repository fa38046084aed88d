package bubble

import (
	"math"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// runUntilHang runs f under w, and returns the summary of the hang. release must end the hang.
func runUntilHang(t *testing.T, w *watchdog, release func(), f func(*testing.T)) (summary string) {
	w.interval = time.Millisecond
	w.onHang = func(h hang) {
		summary = h.summary()
		release()
	}
	w.run(t, f)
	return summary
}

func wantSummary(t *testing.T, summary string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(summary, part) {
			t.Errorf("the summary lacks %q:\n%s", part, summary)
		}
	}
}

func TestWaitForMutexIsReported(t *testing.T) {
	var mu sync.Mutex
	mu.Lock()
	w := &watchdog{maxFakeTime: time.Hour, patience: math.MaxInt, patienceIfBlocked: 3}
	summary := runUntilHang(t, w, mu.Unlock, func(*testing.T) {
		time.Sleep(5*tick + tick/2)
		mu.Lock()
		defer mu.Unlock()
	})
	wantSummary(t, summary, "stop the fake clock at 5s", "[sync.Mutex.Lock]", "bubble/bubble_test.go:")
	if lines := strings.Count(summary, "\n"); lines != 2 {
		t.Errorf("got %d lines, want the reason and one goroutine:\n%s", lines, summary)
	}
}

func TestEndlessPollingIsReported(t *testing.T) {
	var released atomic.Bool
	w := &watchdog{maxFakeTime: time.Minute, patience: 200, patienceIfBlocked: 200}
	summary := runUntilHang(t, w, func() { released.Store(true) }, func(*testing.T) {
		for !released.Load() {
			time.Sleep(time.Hour)
		}
	})
	wantSummary(t, summary, "still runs after", "bubble/bubble_test.go:")
}

func TestBusyLoopIsReported(t *testing.T) {
	var released atomic.Bool
	w := &watchdog{maxFakeTime: time.Hour, patience: 10, patienceIfBlocked: 3}
	summary := runUntilHang(t, w, func() { released.Store(true) }, func(*testing.T) {
		for !released.Load() {
			runtime.Gosched()
		}
	})
	wantSummary(t, summary, "stop the fake clock at 0s")
}
