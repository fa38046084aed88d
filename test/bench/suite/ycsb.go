//go:build unix

package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/tools/bench"
)

// pauseAfterPreload is the pause after the initial load.
const pauseAfterPreload = 10 * time.Second

// writesWithoutReads names the cost of workload W less that of workload C.
const writesWithoutReads = "w-c"

// loadReport is the output of `floor load`.
type loadReport struct {
	Result    *bench.Result `json:"result"`
	CPU       float64       `json:"cpu_seconds"`
	ServerCPU float64       `json:"server_cpu_seconds"`
}

// measureYCSB loads the items and runs all rounds.
func (s *suite) measureYCSB(ctx context.Context) error {
	if err := s.startServers(ctx, s.dir, s.opts.storesToStart()...); err != nil {
		return err
	}
	filled := s.opts.storesToStart()
	if slices.Contains(s.opts.stores, storeLinearizable) {
		filled = append(filled, storeLinearizable)
	}
	for _, name := range filled {
		s.logf("storing %d items of %d bytes: %s", s.opts.items, s.opts.valueBytes, name)
		if err := s.preloadStore(ctx, name); err != nil {
			return err
		}
	}
	if err := pause(ctx, pauseAfterPreload); err != nil {
		return err
	}
	for i := range s.opts.runs {
		for _, workload := range s.opts.workloads {
			for _, name := range s.storeOrder(i) {
				if err := pause(ctx, pauseBetweenRuns); err != nil {
					return err
				}
				rep, err := s.runWorkload(ctx, name, workload)
				if err != nil {
					return err
				}
				s.record(i, measurement{Name: workload, Store: name, Report: rep})
			}
		}
		if s.opts.conflict == conflictSiblings {
			for _, m := range s.rounds[i].subtractReads() {
				s.record(i, m)
			}
		}
	}
	return s.profileYCSB(ctx)
}

// subtractReads derives the measurement writesWithoutReads for each store with a siblings bucket, in
// which an update is a read followed by a write. The throughput remains that of workload W.
func (r round) subtractReads() (derived []measurement) {
	for _, store := range []string{storeStarling, storeRelease} {
		updates, _ := r.findReport(store, "w")
		reads, _ := r.findReport(store, "c")
		if updates.ServerCPU == nil || reads.ServerCPU == nil {
			continue
		}
		cpu := *updates.ServerCPU - *reads.ServerCPU
		result := &bench.Result{Total: bench.OpStats{PerSecond: opsPerSecond(updates)}}
		derived = append(derived, measurement{writesWithoutReads, store, report{Result: result, ServerCPU: &cpu}})
	}
	return derived
}

// profileYCSB collects CPU profiles during one extra, unreported run of each workload.
func (s *suite) profileYCSB(ctx context.Context) error {
	if s.opts.profileDir == "" || s.clusters[storeStarling] == nil {
		return nil
	}
	for _, workload := range s.opts.workloads {
		err := s.profile(ctx, workload, s.opts.warmup+benchStartupTime, s.opts.duration, func() error {
			_, err := s.runWorkload(ctx, storeStarling, workload)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) preloadStore(ctx context.Context, name string) error {
	if isStarling(name) {
		_, err := s.runStarlingBench(ctx, name, "c", "zipfian", "--load-only")
		return err
	}
	return s.runLoadGenerator(ctx, nil, name, "--fill")
}

// runWorkload runs a workload on a store.
func (s *suite) runWorkload(ctx context.Context, name, workload string) (report, error) {
	if isStarling(name) {
		return s.runStarlingBench(ctx, name, workload, "zipfian", "--skip-load")
	}
	var pids []string
	for _, p := range s.references[backingStore(name)].servers {
		pids = append(pids, strconv.Itoa(p.PID()))
	}
	var l loadReport
	err := s.runLoadGenerator(ctx, &l, name, "--workload", workload, "--clients", strconv.Itoa(s.opts.clients),
		"--duration", s.opts.duration.String(), "--warmup", s.opts.warmup.String(), "--pids", strings.Join(pids, ","))
	if err != nil {
		return report{}, err
	}
	cpu := bench.PerMillionOps(l.ServerCPU, l.Result.Total.Succeeded)
	return report{
		Result: l.Result, ServerCPU: &cpu, ClientCPU: bench.PerMillionOps(l.CPU, l.Result.Total.Succeeded),
	}, nil
}

// runLoadGenerator runs `floor load` against a store other than Starling.
func (s *suite) runLoadGenerator(ctx context.Context, into any, name string, more ...string) error {
	args := append([]string{
		"load", name, "--addrs", strings.Join(s.references[backingStore(name)].addrs, ","),
		"--items", strconv.Itoa(s.opts.items), "--value-bytes", strconv.Itoa(s.opts.valueBytes),
	}, more...)
	return runAndDecodeJSON(ctx, into, s.opts.baselineBinary, args...)
}
