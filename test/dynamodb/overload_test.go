//go:build linux

package dynamodb

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

var numSenders = flag.Int("senders", 1500, "connections or gRPC streams of BenchmarkOverload")

const (
	capacitySenders = 64
	// stageTime is the longest wait in a node's queue, so every stage after the first pays for rejections.
	stageTime = 4 * time.Second
	// A success counts toward goodput if it takes less than goodLatency.
	goodLatency   = time.Second
	lightUserRate = 20
)

// BenchmarkOverload offers two and four times the capacity of three nodes that share one CPU. Requests
// arrive at a fixed rate, and are dropped if all senders are busy. It reports:
//
//   - capacity/s: the throughput of 64 callers, averaged from before and after the overload;
//   - goodput-Nx: the successes within a second, relative to the capacity;
//   - goodput-by-cpu: the same per CPU time of the nodes, from the onset of the overload until it has drained;
//   - light: the share of another user's 20 requests per second that succeed (with TLS only);
//   - recovery-s: the time until a window of 250 ms at half of the capacity has had 99% successes;
//   - peak-MiB: the largest resident set of a node so far.
//
// With TLS, requests carry signatures or tokens. The AWS SDK uses its default retries, and needs so much CPU
// time that it overloads the nodes only if it has several CPUs. Run it with -benchtime 1x.
func BenchmarkOverload(b *testing.B) {
	if runtime.NumCPU() < 2 {
		b.Skip("the nodes and the load need a CPU each")
	}
	b.Setenv("GOMAXPROCS", "1") // of the nodes
	b.Run("plain", func(b *testing.B) { startCluster(b).benchmarkOverload(b) })
	b.Run("tls", func(b *testing.B) { startTLSCluster(b).benchmarkOverload(b) })
}

func (c *cluster) benchmarkOverload(b *testing.B) {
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
	for _, entrance := range []struct {
		name    string
		senders func(*testing.B, loadUser, bool) func(int) sender
	}{{"dynamodb", c.dynamoDBSenders}, {"http", c.httpSenders}, {"grpc", c.grpcSenders}, {"sdk", c.sdkSenders}} {
		for _, op := range []string{"read", "write"} {
			b.Run(entrance.name+"-"+op, func(b *testing.B) {
				c.measureOverload(b, connect(b, *numSenders, entrance.senders(b, heavy, op == "write")),
					connect(b, lightUserRate, entrance.senders(b, light, op == "write")))
			})
		}
	}
}

func (c *cluster) measureOverload(b *testing.B, heavy, light []sender) {
	// As in offer, items are not tied to senders. A linearizable write is cheaper if it reaches the same node again.
	var numCalls atomic.Int64
	var capacityCPU float64
	measureCapacity := func() float64 {
		start, cpuBefore := time.Now(), c.cpuTicks(b)
		n := runCallers(b, capacitySenders, func(i int) error {
			return poll(func() error { return heavy[i%capacitySenders](int(numCalls.Add(1))) })
		})
		capacityCPU += c.cpuTicks(b) - cpuBefore
		return float64(n) / time.Since(start).Seconds()
	}
	capacity := measureCapacity()
	var wg sync.WaitGroup
	if c.certs != "" {
		wg.Go(func() {
			_, share := offer(light, 3*stageTime, lightUserRate)
			b.ReportMetric(share, "light")
		})
	}
	loadEnd := time.Now().Add(3 * stageTime)
	cpuBefore := c.cpuTicks(b)
	goodputs, _ := offer(heavy, stageTime, 2*capacity, 2*capacity, 4*capacity)
	cpuPerSuccess := (c.cpuTicks(b) - cpuBefore) / ((goodputs[0] + goodputs[1] + goodputs[2]) * stageTime.Seconds())
	wg.Wait()
	for share := 0.0; share < 0.99 && time.Since(loadEnd) < 10*time.Second; {
		_, share = offer(heavy, 250*time.Millisecond, capacity/2)
	}
	b.ReportMetric(time.Since(loadEnd).Seconds(), "recovery-s")
	capacity = (capacity + measureCapacity()) / 2
	b.ReportMetric(goodputs[1]/capacity, "goodput-2x")
	b.ReportMetric(goodputs[2]/capacity, "goodput-4x")
	b.ReportMetric(capacityCPU/float64(numCalls.Load())/cpuPerSuccess, "goodput-by-cpu")
	b.ReportMetric(capacity, "capacity/s")
	b.ReportMetric(c.peakMemory(b)/(1<<20), "peak-MiB")
	b.ReportMetric(0, "ns/op")
}

// offer runs a stage of the given length for each rate. It returns the rate of timely successes in each stage,
// and the share of all requests that succeeded in time.
func offer(senders []sender, length time.Duration, rates ...float64) (goodputs []float64, share float64) {
	var numGood, numSent, numBusy atomic.Int64
	var wg sync.WaitGroup
	dueTimes := make(chan time.Time, len(senders))
	for _, send := range senders {
		wg.Go(func() {
			for due := range dueTimes {
				if send(int(numSent.Add(1))) == nil && time.Since(due) < goodLatency {
					numGood.Add(1)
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
	return goodputs, float64(numGood.Load()) / float64(numOffered)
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

// cpuTicks is like cpuSeconds, but needs no response from the nodes.
func (c *cluster) cpuTicks(b *testing.B) (sum float64) {
	for _, n := range c.Servers {
		stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", n.PID()))
		must(b, err)
		for _, field := range strings.Fields(string(stat))[13:15] { // user and system time
			ticks, err := strconv.ParseFloat(field, 64)
			must(b, err)
			sum += ticks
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
