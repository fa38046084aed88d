//go:build unix

package proctest

import (
	"flag"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"
)

// Some kernels periodically scan all memory (DAMON does so in a kernel thread), which stalls the
// whole machine for 10 to 20 ms. Two stalls per second are enough to dominate p99 latency.
var stallsFlag = flag.String("stalls", "", "a thread of the kernel, such as kdamond.0: operations during which it ran are left out of latencies that are compared")

const (
	// An operation is excluded from the latencies if it overlaps the window [t-marginBeforeStall,
	// t+marginAfterStall] around a stall observed at time t.
	marginBeforeStall, marginAfterStall = 15 * time.Millisecond, 25 * time.Millisecond
	// minStall is the minimum CPU time between two polls that counts as a stall.
	minStall = 300 * time.Microsecond
)

// stallLog records the times at which the kernel thread was seen to have run.
type stallLog struct {
	mu    sync.Mutex
	times []time.Time
}

// watchStalls records stalls until the test ends. It records nothing unless -stalls is set.
func watchStalls(t *testing.T) *stallLog {
	t.Helper()
	s := new(stallLog)
	if *stallsFlag == "" {
		return s
	}
	file := schedstatPath(t, *stallsFlag)
	tick := time.NewTicker(3 * time.Millisecond)
	stop, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for last := threadCPUTime(file); ; {
			select {
			case <-tick.C:
			case <-stop:
				return
			}
			now := threadCPUTime(file)
			if now-last >= minStall {
				s.mu.Lock()
				s.times = append(s.times, time.Now())
				s.mu.Unlock()
			}
			last = now
		}
	}()
	t.Cleanup(func() {
		tick.Stop()
		close(stop)
		<-done
	})
	return s
}

func schedstatPath(t *testing.T, name string) (schedstat string) {
	t.Helper()
	names, _ := filepath.Glob("/proc/[0-9]*/comm")
	for _, file := range names {
		if b, err := os.ReadFile(file); err == nil && strings.TrimSpace(string(b)) == name {
			schedstat = filepath.Join(filepath.Dir(file), "schedstat")
			if threadCPUTime(schedstat) == 0 {
				t.Fatalf("%s reports no CPU time for %s", schedstat, name)
			}
			return schedstat
		}
	}
	t.Fatalf("no thread %s runs here", name)
	return ""
}

// threadCPUTime returns a thread's total CPU time from its schedstat file.
func threadCPUTime(schedstat string) time.Duration {
	b, _ := os.ReadFile(schedstat)
	ns, _, _ := strings.Cut(string(b), " ")
	n, _ := strconv.ParseInt(ns, 10, 64)
	return time.Duration(n)
}

// withoutStalls returns p without the operations that overlapped a stall.
func (p loadPhase) withoutStalls(s *stallLog) loadPhase {
	s.mu.Lock()
	defer s.mu.Unlock()
	p.samples = slices.DeleteFunc(slices.Clone(p.samples), func(o opResult) bool {
		end := o.start.Add(o.latency)
		return slices.ContainsFunc(s.times, func(at time.Time) bool {
			return o.start.Before(at.Add(marginAfterStall)) && end.After(at.Add(-marginBeforeStall))
		})
	})
	return p
}
