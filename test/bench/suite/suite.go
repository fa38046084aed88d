//go:build unix

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/internal/bench"
	"github.com/starling-db/starling/internal/spawn"
	"github.com/starling-db/starling/test/probe"
)

const (
	// runPause lets background work from one measurement finish before the next.
	runPause = time.Second
	// fillPause is the pause after the initial load.
	fillPause = 10 * time.Second
	// maxProfileDuration is the longest profile that fits within a node's HTTP timeout.
	maxProfileDuration = 25 * time.Second
)

// report holds the results of one measurement, in the JSON format of `starling bench`.
type report struct {
	Result    *bench.Result `json:"result"`
	ServerCPU *float64      `json:"server_cpu_seconds_per_million,omitempty"`
	ClientCPU float64       `json:"client_cpu_seconds_per_million"`
	Servers   *bench.Usage  `json:"servers,omitempty"`
	Each      *bench.Cost   `json:"per_operation,omitempty"`
}

// loadReport is the output of `floor load`.
type loadReport struct {
	Result    *bench.Result `json:"result"`
	CPU       float64       `json:"cpu_seconds"`
	ServerCPU float64       `json:"server_cpu_seconds"`
}

// step is one measurement of a round. Name is the workload.
type step struct {
	Name   string `json:"name"`
	Store  string `json:"store"`
	Report report `json:"report"`
}

// round holds one measurement of each store and workload, in execution order.
type round struct {
	Steps []step `json:"steps"`
}

// suite runs the benchmark.
type suite struct {
	o   options
	out *os.File
	dir string
	// c is the Starling cluster, or nil if it is not measured. references holds the other stores by
	// name.
	c          *spawn.Cluster
	references map[string]*referenceStore
	rounds     []round
}

// start starts all servers.
func (s *suite) start(ctx context.Context) (err error) {
	s.references = make(map[string]*referenceStore)
	for _, name := range s.o.served() {
		if name == starling {
			err = s.startCluster(ctx)
		} else {
			err = s.startReference(name)
		}
		if err != nil {
			return fmt.Errorf("start %s: %w", name, err)
		}
	}
	return nil
}

// stop stops all servers and removes their data, unless --keep is set.
func (s *suite) stop() (err error) {
	for _, b := range s.references {
		for _, p := range b.servers {
			p.Kill()
		}
	}
	if s.c != nil {
		err = spawn.StopAll(s.c.Servers, stopTimeout)
	}
	if s.o.keep {
		fmt.Fprintln(os.Stderr, "data and logs:", s.dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// measure loads the items and runs all rounds.
func (s *suite) measure(ctx context.Context) error {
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
		s.rounds = append(s.rounds, round{})
		for _, workload := range s.o.workloads {
			for _, name := range s.o.stores {
				if err := pause(ctx, runPause); err != nil {
					return err
				}
				rep, err := s.run(ctx, name, workload)
				if err != nil {
					return err
				}
				s.logf("run %d of %d: %s %s", i+1, s.o.runs, workload, summaryLine(name, rep))
				s.rounds[i].Steps = append(s.rounds[i].Steps, step{Name: workload, Store: name, Report: rep})
			}
		}
	}
	if s.o.profiles == "" || s.c == nil {
		return nil
	}
	return s.profile(ctx)
}

func (s *suite) fill(ctx context.Context, name string) error {
	if servedBy(name) == starling {
		_, err := s.bench(ctx, name, "c", "--load-only")
		return err
	}
	return s.load(ctx, nil, name, "--fill")
}

// run runs a workload on a store.
func (s *suite) run(ctx context.Context, name, workload string) (report, error) {
	if servedBy(name) == starling {
		return s.bench(ctx, name, workload, "--skip-load")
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

// bench runs `starling bench` on a regular or a linearizable bucket.
func (s *suite) bench(ctx context.Context, name, workload string, more ...string) (report, error) {
	if name == linear {
		more = append(more, "--bucket", linear, "--conflict", linear)
	}
	args := append([]string{
		"bench", "--json", "--workload", workload, "--distribution", "zipfian", "--strict", "--consistency", "quorum",
		"--durability", "sync", "--addr", strings.Join(probe.ClientAddrs(s.c.Servers), ","),
		"--items", strconv.Itoa(s.o.items), "--value-bytes", strconv.Itoa(s.o.valueBytes),
		"--clients", strconv.Itoa(s.o.clients), "--duration", s.o.duration.String(), "--warmup", s.o.warmup.String(),
	}, more...)
	var r report
	err := capture(ctx, &r, s.o.starling, args...)
	if err != nil {
		return r, fmt.Errorf("workload %s: %w", workload, err)
	}
	return r, nil
}

// load runs `floor load` against a store other than Starling.
func (s *suite) load(ctx context.Context, into any, name string, more ...string) error {
	args := append([]string{
		"load", name, "--addrs", strings.Join(s.references[servedBy(name)].addrs, ","),
		"--items", strconv.Itoa(s.o.items), "--value-bytes", strconv.Itoa(s.o.valueBytes),
	}, more...)
	return capture(ctx, into, s.o.floor, args...)
}

// capture runs a program and decodes its JSON output, unless into is nil.
func capture(ctx context.Context, into any, program string, args ...string) error {
	var stdout, stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdout, cmd.Stderr, cmd.Env = &stdout, &stderr, spawn.ServerEnviron()
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = stopTimeout
	err := spawn.StartInProcessGroup(cmd)
	if err == nil {
		err = cmd.Wait()
	}
	if err != nil {
		return errors.Join(ctx.Err(), fmt.Errorf("%w\n%s", err, bytes.TrimSpace(stderr.Bytes())))
	}
	if into == nil {
		return nil
	}
	return json.Unmarshal(stdout.Bytes(), into)
}

// profile collects CPU profiles during one extra, unreported run of each workload.
func (s *suite) profile(ctx context.Context) error {
	if err := os.MkdirAll(s.o.profiles, 0o755); err != nil {
		return err
	}
	for _, workload := range s.o.workloads {
		s.logf("profiling workload %s", workload)
		var both errgroup.Group
		both.Go(func() error {
			_, err := s.bench(ctx, starling, workload, "--skip-load")
			return err
		})
		both.Go(func() error { return s.profileNodes(ctx, workload) })
		if err := both.Wait(); err != nil {
			return err
		}
	}
	s.logf("profiles: go tool pprof %s", filepath.Join(s.o.profiles, "a-*.pprof"))
	return nil
}

func (s *suite) profileNodes(ctx context.Context, workload string) error {
	if err := pause(ctx, s.o.warmup+time.Second/2); err != nil {
		return err
	}
	seconds := int(min(s.o.duration, maxProfileDuration).Seconds())
	var nodes errgroup.Group
	for _, n := range s.c.Servers {
		nodes.Go(func() error {
			file, err := os.Create(filepath.Join(s.o.profiles, workload+"-"+n.Name+".pprof"))
			if err != nil {
				return err
			}
			err = probe.Get(ctx, n.Addrs, "/debug/pprof/profile?seconds="+strconv.Itoa(max(seconds, 1)), file)
			return errors.Join(err, file.Close())
		})
	}
	return nodes.Wait()
}

// save writes all results to the --json file.
func (s *suite) save() error {
	if s.o.json == "" {
		return nil
	}
	all := map[string]any{"targets": table(s.rounds), "figures": allMedians(s.rounds), "per_operation": costs(s.rounds), "runs": s.rounds}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(s.o.json, append(text, '\n'), 0o644)
}

func (s *suite) logf(format string, args ...any) { fmt.Fprintf(s.out, format+"\n", args...) }

// pause sleeps for d. It returns ctx.Err() if ctx is canceled first.
func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
