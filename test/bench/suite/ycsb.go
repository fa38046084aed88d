//go:build unix

package main

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/starling-db/starling/internal/bench"
)

// fillPause is the pause after the initial load.
const fillPause = 10 * time.Second

// loadReport is the output of `floor load`.
type loadReport struct {
	Result    *bench.Result `json:"result"`
	CPU       float64       `json:"cpu_seconds"`
	ServerCPU float64       `json:"server_cpu_seconds"`
}

// measureYCSB loads the items and runs all rounds.
func (s *suite) measureYCSB(ctx context.Context) error {
	if err := s.start(ctx, s.dir, s.o.served()...); err != nil {
		return err
	}
	filled := s.o.served()
	if slices.Contains(s.o.stores, linear) {
		filled = append(filled, linear)
	}
	for _, name := range filled {
		s.logf("storing %d items of %d bytes: %s", s.o.items, s.o.valueBytes, name)
		if err := s.fill(ctx, name); err != nil {
			return err
		}
	}
	if err := pause(ctx, fillPause); err != nil {
		return err
	}
	for i := range s.o.runs {
		for _, workload := range s.o.workloads {
			for _, name := range s.storeOrder(i) {
				if err := pause(ctx, runPause); err != nil {
					return err
				}
				rep, err := s.run(ctx, name, workload)
				if err != nil {
					return err
				}
				s.record(i, step{Name: workload, Store: name, Report: rep})
			}
		}
	}
	return s.profileYCSB(ctx)
}

// profileYCSB collects CPU profiles during one extra, unreported run of each workload.
func (s *suite) profileYCSB(ctx context.Context) error {
	if s.o.profiles == "" || s.clusters[starling] == nil {
		return nil
	}
	for _, workload := range s.o.workloads {
		err := s.profile(ctx, workload, s.o.warmup+benchStartup, s.o.duration, func() error {
			_, err := s.run(ctx, starling, workload)
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *suite) fill(ctx context.Context, name string) error {
	if isStarling(name) {
		_, err := s.bench(ctx, name, "c", "zipfian", "--load-only")
		return err
	}
	return s.load(ctx, nil, name, "--fill")
}

// run runs a workload on a store.
func (s *suite) run(ctx context.Context, name, workload string) (report, error) {
	if isStarling(name) {
		return s.bench(ctx, name, workload, "zipfian", "--skip-load")
	}
	var pids []string
	for _, p := range s.references[servedBy(name)].servers {
		pids = append(pids, strconv.Itoa(p.PID()))
	}
	var l loadReport
	err := s.load(ctx, &l, name, "--workload", workload, "--clients", strconv.Itoa(s.o.clients),
		"--duration", s.o.duration.String(), "--warmup", s.o.warmup.String(), "--pids", strings.Join(pids, ","))
	if err != nil {
		return report{}, err
	}
	cpu := bench.PerMillionOps(l.ServerCPU, l.Result.All.Done)
	return report{Result: l.Result, ServerCPU: &cpu, ClientCPU: bench.PerMillionOps(l.CPU, l.Result.All.Done)}, nil
}

// load runs `floor load` against a store other than Starling.
func (s *suite) load(ctx context.Context, into any, name string, more ...string) error {
	args := append([]string{
		"load", name, "--addrs", strings.Join(s.references[servedBy(name)].addrs, ","),
		"--items", strconv.Itoa(s.o.items), "--value-bytes", strconv.Itoa(s.o.valueBytes),
	}, more...)
	return capture(ctx, into, s.o.floor, args...)
}
