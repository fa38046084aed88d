//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/starling-db/starling/internal/tools/bench"
)

const (
	// A store is idle if it uses less than maxIdleCores during idleWindow.
	maxIdleCores = 0.1
	idleWindow   = 500 * time.Millisecond
	// idleTimeout limits the wait for a store to become idle.
	idleTimeout = 30 * time.Second
)

// pids returns the IDs of the processes that serve a store.
func (s *suite) pids(store string) (pids []int) {
	switch {
	case store == storePebble:
		return []int{os.Getpid()}
	case s.clusters[store] != nil:
		for _, n := range s.clusters[store].Servers {
			if n.PID() != 0 { // the node has been started
				pids = append(pids, n.PID())
			}
		}
	default:
		for _, p := range s.references[store].servers {
			pids = append(pids, p.PID())
		}
	}
	return pids
}

// measureWork calls work, which processes the given number of rows, and reports its rate and the store's
// CPU time.
func (s *suite) measureWork(store string, rows int, work func() error) (report, error) {
	pids := s.pids(store)
	var before []bench.Metrics
	for _, pid := range pids {
		before = append(before, bench.ProcessMetrics(pid))
	}
	start := time.Now()
	if err := work(); err != nil {
		return report{}, err
	}
	seconds, cpu := time.Since(start).Seconds(), 0.0
	for i, pid := range pids {
		used, ok := bench.ProcessMetrics(pid).CPUSince(before[i])
		if !ok {
			return report{}, fmt.Errorf("the CPU time of process %d is unavailable", pid)
		}
		cpu += bench.PerMillionOps(used, uint64(rows))
	}
	all := bench.OpStats{Succeeded: uint64(rows), PerSecond: float64(rows) / seconds}
	return report{Result: &bench.Result{Seconds: seconds, Total: all}, ServerCPU: &cpu}, s.checkResidentMemory(store)
}

// awaitIdle waits for a store's background work to finish, for at most idleTimeout.
func (s *suite) awaitIdle(ctx context.Context, store string) error {
	for range idleTimeout / idleWindow {
		r, err := s.measureWork(store, 1e6, func() error { return pause(ctx, idleWindow) })
		// serverCPU is in seconds per million rows, so passing a million rows above makes it the
		// total CPU time.
		if err != nil || serverCPU(r) < maxIdleCores*r.Result.Seconds {
			return err
		}
	}
	s.logf("%s is still busy after %v; measuring anyway", store, idleTimeout)
	return nil
}
