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
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/internal/tools/spawn"
	"github.com/starling-db/starling/test/probe"
)

// pauseBetweenRuns lets background work from one measurement finish before the next.
const pauseBetweenRuns = time.Second

// report holds the results of one measurement, in the JSON format of `starling bench`.
type report struct {
	Result       *bench.Result       `json:"result"`
	ServerCPU    *float64            `json:"server_cpu_seconds_per_million,omitempty"`
	ClientCPU    float64             `json:"client_cpu_seconds_per_million"`
	Servers      *bench.ClusterUsage `json:"servers,omitempty"`
	PerOperation *bench.Cost         `json:"per_operation,omitempty"`
	// Storage is sampled at the end of each measurement of the size suite.
	Storage *storageSample `json:"storage,omitempty"`
	// Figures holds further results of the size suite, such as recordsRead.
	Figures map[string]float64 `json:"figures,omitempty"`
}

// measurement is one measurement of a round. Name is the workload.
type measurement struct {
	Name   string `json:"name"`
	Store  string `json:"store"`
	Report report `json:"report"`
}

// round holds one measurement of each store and workload, in execution order.
type round struct {
	Measurements []measurement `json:"steps"`
}

// suite runs the benchmark.
type suite struct {
	opts options
	out  *os.File
	dir  string
	// clusters holds the running Starling clusters by store name, and references the other stores.
	clusters   map[string]*spawn.Cluster
	references map[string]*referenceStore
	rounds     []round
	// loads holds the results of the size suite's load and overwrite phases.
	loads []sustainedLoad
	// numSizeRuns counts the size suite's runs, to give each a seed of its own.
	numSizeRuns int
	// barePebble is the size suite's store storePebble, once it has been loaded.
	barePebble barePebble
	// apiAddrs holds the addresses of each store's HTTP API, if a measurement needs it.
	apiAddrs map[string][]string
	// evicted holds the stores whose files have been evicted from the page cache.
	evicted map[string]bool
	// leafBucketRows is the number of rows that loadLeafBucket has added to each cluster.
	leafBucketRows int
	// abort ends one of the scalingSuites when a node exits unexpectedly.
	abort context.CancelCauseFunc
}

// measure runs the selected suite.
func (s *suite) measure(ctx context.Context) error {
	switch s.opts.suite {
	case apiSuite:
		return s.measureAPI(ctx)
	case appSuite:
		return s.measureApp(ctx)
	case bulkSuite:
		return s.measureBulk(ctx)
	case sizeSuite:
		return s.measureSize(ctx)
	}
	return s.measureYCSB(ctx)
}

// startServers starts the servers of the named stores, with their data under dir.
func (s *suite) startServers(ctx context.Context, dir string, stores ...string) (err error) {
	for _, name := range stores {
		if isStarling(name) {
			err = s.startCluster(ctx, name, dir)
		} else {
			err = s.startReference(name, dir)
		}
		if err != nil {
			return fmt.Errorf("start %s: %w", name, err)
		}
	}
	return nil
}

// stopServers stops all running servers.
func (s *suite) stopServers() (err error) {
	for _, b := range s.references {
		for _, p := range b.servers {
			p.Kill()
		}
	}
	for _, c := range s.clusters {
		// A suspended process cannot handle SIGTERM. StopAll reports processes that have exited.
		_ = signalCluster(c, syscall.SIGCONT)
		err = errors.Join(err, spawn.StopAll(c.Servers, stopTimeout))
	}
	clear(s.references)
	clear(s.clusters)
	return err
}

// stop stops all servers and removes their data, unless --keep is set.
func (s *suite) stop() error {
	err := s.stopServers()
	if s.barePebble.DB != nil {
		err = errors.Join(err, s.barePebble.Close())
	}
	if s.opts.keepData {
		fmt.Fprintln(os.Stderr, "data and logs:", s.dir)
		return err
	}
	return errors.Join(err, os.RemoveAll(s.dir))
}

// record logs a measurement and adds it to round i.
func (s *suite) record(i int, m measurement) {
	s.logf("run %d of %d: %s %s", i+1, s.opts.runs, m.Name, summaryLine(m.Store, m.Report))
	s.rounds[i].Measurements = append(s.rounds[i].Measurements, m)
}

// storeOrder returns the stores in the order for run i. The order rotates, because the first store
// of a measurement pays for background work left by the previous measurement.
func (s *suite) storeOrder(i int) []string {
	first := i % len(s.opts.stores)
	return slices.Concat(s.opts.stores[first:], s.opts.stores[:first])
}

// runStarlingBench runs `starling bench` with the store's own binary. It must pass only flags that the
// reference release supports.
func (s *suite) runStarlingBench(
	ctx context.Context, name, workload, distribution string, more ...string,
) (report, error) {
	if name == storeLinearizable {
		more = append(more, "--bucket", storeLinearizable, "--conflict", storeLinearizable)
	} else {
		more = append(more, "--conflict", s.opts.conflict)
	}
	more = append(more, s.userFlags(backingStore(name))...)
	args := append([]string{
		"bench", "-o", "json", "--workload", workload, "--distribution", distribution,
		"--strict", "--consistency", "quorum", "--durability", "sync",
		"--addr", strings.Join(probe.ClientAddrs(s.clusters[backingStore(name)].Servers), ","),
		"--items", strconv.Itoa(s.opts.items), "--value-bytes", strconv.Itoa(s.opts.valueBytes),
		"--clients", strconv.Itoa(s.opts.clients), "--rate", strconv.Itoa(s.opts.rate),
		"--duration", s.opts.duration.String(), "--warmup", s.opts.warmup.String(),
	}, more...)
	var r report
	err := runAndDecodeJSON(ctx, &r, s.opts.binaries[backingStore(name)], args...)
	if err == nil {
		err = s.checkResidentMemory(backingStore(name))
	}
	if err != nil {
		return r, fmt.Errorf("workload %s on %s: %w", workload, name, err)
	}
	return r, nil
}

// runAndDecodeJSON runs a program and decodes its JSON output, unless into is nil.
func runAndDecodeJSON(ctx context.Context, into any, program string, args ...string) error {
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

// writeJSON writes all results to the --json file.
func (s *suite) writeJSON(rows []targetResult) error {
	all := map[string]any{
		"suite": s.opts.suite, "targets": rows, "figures": allMedians(s.rounds),
		"per_operation": meanCosts(s.rounds), "runs": s.rounds,
	}
	if len(s.loads) > 0 {
		all["loads"] = s.loads
	}
	return s.saveJSON(all)
}

func (s *suite) saveJSON(all map[string]any) error {
	if s.opts.jsonPath == "" {
		return nil
	}
	text, err := json.MarshalIndent(all, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(s.opts.jsonPath, append(text, '\n'), 0o644)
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
