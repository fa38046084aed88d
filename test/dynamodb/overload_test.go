//go:build linux

package dynamodb

import (
	"flag"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"text/tabwriter"
	"time"

	"golang.org/x/sync/errgroup"
)

var (
	numSenders = flag.Int("senders", 1500, "concurrent requests of BenchmarkOverload")
	numRounds  = flag.Int("rounds", 1, "rounds of BenchmarkOverload")
	// By default, the first stage pays for the onset of the overload, and the second for the rejection of the
	// requests that have waited for four seconds.
	stageTime = flag.Duration("stage-time", 2500*time.Millisecond, "duration of each load of BenchmarkOverload")
)

const (
	capacitySenders  = 64
	mediumValueBytes = 100 << 10
	// A success counts toward goodput if it takes less than goodLatency.
	goodLatency   = time.Second
	lightUserRate = 20
)

// BenchmarkOverload offers two and four times the capacity of three nodes that share one CPU. Requests
// arrive at a fixed rate, and are dropped if all senders are busy. It reports:
//
//   - capacity/s: the throughput of 64 callers, averaged from before and after the overload;
//   - goodput-Nx: the successes within a second, relative to the capacity;
//   - late: the share of the successes that took longer;
//   - node-cpu, load-cpu: the CPUs that the nodes and this process used. Unless node-cpu is near 1, the result
//     describes the load generator;
//   - light: the share of another user's 20 requests per second that succeed (with TLS only);
//   - recovery-s: the time until a window of 250 ms at half of the capacity has had 99% successes;
//   - peak-MiB: the largest resident set of a node so far.
//
// With TLS, requests carry signatures or tokens. The AWS SDK uses its default retries, and needs so much CPU
// time that it overloads the nodes only if it has several CPUs. Run it with -benchtime 1x. It ends with a
// table of the medians of all rounds.
func BenchmarkOverload(b *testing.B) {
	if runtime.NumCPU() < 2 {
		b.Skip("the nodes and the load need a CPU each")
	}
	b.Setenv("GOMAXPROCS", "1") // of the nodes
	results := overloadResults{}
	for range *numRounds {
		b.Run("plain", func(b *testing.B) { startCluster(b).benchmarkOverload(b, results) })
		b.Run("tls", func(b *testing.B) { startTLSCluster(b).benchmarkOverload(b, results) })
	}
	results.printMedians(b)
}

// overloadResults holds the metrics of each round, by case and unit.
type overloadResults map[string]map[string][]float64

func (r overloadResults) add(b *testing.B, name string, metrics map[string]float64) {
	if r[name] == nil {
		r[name] = map[string][]float64{}
	}
	b.ReportMetric(0, "ns/op")
	for unit, value := range metrics {
		b.ReportMetric(value, unit)
		r[name][unit] = append(r[name][unit], value)
	}
}

func (r overloadResults) printMedians(b *testing.B) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	for _, name := range slices.Sorted(maps.Keys(r)) {
		fmt.Fprint(w, "median ", name)
		for _, unit := range slices.Sorted(maps.Keys(r[name])) {
			values := slices.Sorted(slices.Values(r[name][unit]))
			fmt.Fprintf(w, "\t%.2f %s", (values[len(values)/2]+values[(len(values)-1)/2])/2, unit)
		}
		fmt.Fprintln(w)
	}
	must(b, w.Flush())
}

func (c *cluster) benchmarkOverload(b *testing.B, results overloadResults) {
	heavy, light := c.newLoadUser(b, "admin"), c.newLoadUser(b, "light", "read write --bucket *")
	createTable(b, c.newSDKClient(heavy.key), "counters")
	c.cli(b, "bucket create native --conflict lww")
	for _, newSender := range []func(int) sender{c.dynamoDBSenders(b, heavy, true), c.httpSenders(b, heavy, true)} {
		var load errgroup.Group
		for first, send := range connect(b, capacitySenders, newSender) {
			load.Go(func() (err error) {
				for i := first; i < cpuBenchKeys && err == nil; i += capacitySenders {
					err = poll(func() error { return send(i) })
				}
				return err
			})
		}
		must(b, load.Wait())
	}
	c.separateCPUs(b)
	run := func(name string, senders func(*testing.B, loadUser, bool) func(int) sender, ops ...string) {
		for _, op := range ops {
			b.Run(name+"-"+op, func(b *testing.B) {
				results.add(b, c.endpoints[0].Scheme+"/"+name+"-"+op, c.measureOverload(b,
					connect(b, *numSenders, senders(b, heavy, op == "write")),
					connect(b, lightUserRate, senders(b, light, op == "write"))))
			})
		}
	}
	run("dynamodb", c.dynamoDBSenders, "read", "write")
	run("http", c.httpSenders, "read", "write")
	run("grpc", c.grpcSenders, "read", "write")
	if c.certs != "" {
		run("sdk", c.sdkSenders, "read", "write")
		run("session", c.sessionSenders, "read", "write")
		run("100KiB", c.mediumSenders, "write") // last, because it leaves compactions behind
	}
}

// measureCapacity returns the throughput of capacitySenders callers.
func measureCapacity(b *testing.B, senders []sender) float64 {
	// As in offer, items are not tied to senders. A linearizable write is cheaper if it reaches the same node again.
	var numCalls atomic.Int64
	var group errgroup.Group
	start := time.Now()
	for _, send := range senders[:capacitySenders] {
		group.Go(func() (err error) {
			for err == nil && time.Since(start) < *stageTime/3 {
				i := int(numCalls.Add(1))
				err = poll(func() error { return send(i) })
			}
			return err
		})
	}
	must(b, group.Wait())
	return float64(numCalls.Load()) / time.Since(start).Seconds()
}

func (c *cluster) measureOverload(b *testing.B, heavy, light []sender) map[string]float64 {
	m := map[string]float64{}
	capacity := measureCapacity(b, heavy)
	var wg sync.WaitGroup
	if c.certs != "" {
		wg.Go(func() { m["light"] = offer(light, *stageTime, lightUserRate, lightUserRate).goodShare })
	}
	var pids []int
	for _, n := range c.Servers {
		pids = append(pids, n.PID())
	}
	start, nodeCPU, loadCPU := time.Now(), processSeconds(b, pids...), processSeconds(b, os.Getpid())
	loadEnd := start.Add(*stageTime * 2)
	load := offer(heavy, *stageTime, 2*capacity, 4*capacity)
	wg.Wait()
	m["node-cpu"] = (processSeconds(b, pids...) - nodeCPU) / time.Since(start).Seconds()
	m["load-cpu"] = (processSeconds(b, os.Getpid()) - loadCPU) / time.Since(start).Seconds()
	for share := 0.0; share < 0.99 && time.Since(loadEnd) < 10*time.Second; {
		share = offer(heavy, 250*time.Millisecond, capacity/2).goodShare
	}
	m["recovery-s"] = time.Since(loadEnd).Seconds()
	capacity = (capacity + measureCapacity(b, heavy)) / 2
	m["goodput-2x"], m["goodput-4x"] = load.goodputs[0]/capacity, load.goodputs[1]/capacity
	m["capacity/s"], m["late"], m["peak-MiB"] = capacity, load.lateShare, c.peakMemory(b)/(1<<20)
	return m
}

type loadResult struct {
	goodputs  []float64 // timely successes per second in each stage
	goodShare float64   // of the offered requests
	lateShare float64   // of the successes
}

// offer runs a stage of the given length for each rate.
func offer(senders []sender, length time.Duration, rates ...float64) loadResult {
	var goodputs []float64
	var numGood, numLate, numSent, numBusy atomic.Int64
	var wg sync.WaitGroup
	dueTimes := make(chan time.Time, len(senders))
	for _, send := range senders {
		wg.Go(func() {
			for due := range dueTimes {
				if err := send(int(numSent.Add(1))); err == nil && time.Since(due) < goodLatency {
					numGood.Add(1)
				} else if err == nil {
					numLate.Add(1)
				}
				numBusy.Add(-1)
			}
		})
	}
	numOffered := 0
	for _, rate := range rates {
		start, before := time.Now(), numGood.Load()
		for due := start; due.Sub(start) < length; due = due.Add(time.Duration(float64(time.Second) / rate)) {
			time.Sleep(time.Until(due))
			if numOffered++; numBusy.Load() < int64(len(senders)) {
				numBusy.Add(1)
				dueTimes <- due
			}
		}
		goodputs = append(goodputs, float64(numGood.Load()-before)/time.Since(start).Seconds())
	}
	close(dueTimes)
	wg.Wait()
	good, late := float64(numGood.Load()), float64(numLate.Load())
	return loadResult{goodputs, good / float64(numOffered), late / max(good+late, 1)}
}

// connect returns n senders, each of which has completed a request.
func connect(b *testing.B, n int, newSender func(id int) sender) []sender {
	senders := make([]sender, n)
	var group errgroup.Group
	group.SetLimit(capacitySenders)
	for id := range senders {
		senders[id] = newSender(id)
		group.Go(func() error { return poll(func() error { return senders[id](id) }) })
	}
	must(b, group.Wait())
	return senders
}

// separateCPUs gives the first CPU to the nodes, and the others to this process.
func (c *cluster) separateCPUs(b *testing.B) {
	pin := func(pid, first, last int) {
		cpus := fmt.Sprint(first, "-", last)
		must(b, exec.Command("taskset", "--all-tasks", "--cpu-list", "--pid", cpus, strconv.Itoa(pid)).Run())
	}
	for _, n := range c.Servers {
		pin(n.PID(), 0, 0)
	}
	pin(os.Getpid(), 1, runtime.NumCPU()-1)
	b.Cleanup(func() { pin(os.Getpid(), 0, runtime.NumCPU()-1) })
}

// processSeconds returns the CPU time of processes. Unlike cpuSeconds, it needs no response from them.
func processSeconds(b *testing.B, pids ...int) (sum float64) {
	const ticksPerSecond = 100
	for _, pid := range pids {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
		must(b, err)
		for _, field := range strings.Fields(string(stat))[13:15] { // user and system time
			ticks, err := strconv.ParseFloat(field, 64)
			must(b, err)
			sum += ticks / ticksPerSecond
		}
	}
	return sum
}

func (c *cluster) peakMemory(b *testing.B) (bytes float64) {
	for _, n := range c.Servers {
		status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
		must(b, err)
		_, rest, _ := strings.Cut(string(status), "VmHWM:")
		var kib float64
		_, err = fmt.Sscan(rest, &kib)
		must(b, err)
		bytes = max(bytes, kib*1024)
	}
	return bytes
}
