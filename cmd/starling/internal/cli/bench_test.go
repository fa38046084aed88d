package cli

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/internal/tools/bench"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
	"github.com/starling-db/starling/test/memcluster"
)

// runBench runs a benchmark with -o json and returns its report.
func (c cli) runBench(t *testing.T, args ...string) benchReport {
	t.Helper()
	out := c.mustRun(t, append([]string{"bench", "-o", "json", "--warmup", "0s"}, args...)...)
	var r benchReport
	if err := json.Unmarshal([]byte(out), &r); err != nil {
		t.Fatalf("%v in %q", err, out)
	}
	return r
}

// TestBench runs every workload against real nodes.
func TestBench(t *testing.T) {
	long.Test(t)
	cluster := testcluster.New(t, testcluster.Options{Nodes: 3})
	addr := cluster.ClientAddr(0)
	for _, w := range bench.Workloads() {
		t.Run(w.Name, func(t *testing.T) {
			r := cli{}.runBench(t, "--addr", addr, "--workload", w.Name, "--bucket", "bench-"+w.Name, "--strict",
				"--items", "100", "--value-bytes", "200", "--clients", "8", "--connections", "2", "--duration", "200ms")
			if r.Load == nil || r.Load.Items != 100 || r.N != 3 || r.Conflict != "lww" ||
				r.Distribution != string(w.Distribution) {
				t.Errorf("%+v", r)
			}
			checkBenchReport(t, r, w)
		})
	}
	t.Run("skip load", func(t *testing.T) {
		r := cli{}.runBench(t, "--addr", addr, "--workload", "c", "--bucket", "bench-a", "--items", "100",
			"--skip-load", "--duration", "200ms", "--rate", "200", "--even", "--clients", "50")
		// Operations are due at 5, 10, ... 195 ms.
		if due := r.Result.Attempts() + r.Result.NumNotStarted; r.Load != nil || r.Rate != 200 || due != 39 {
			t.Errorf("%+v: %d due", r, due)
		}
	})
	t.Run("siblings", func(t *testing.T) { checkBenchMakesNoSiblings(t, addr) })
}

func checkBenchReport(t *testing.T, r benchReport, w bench.Workload) {
	t.Helper()
	if r.Result.Total.Succeeded == 0 {
		t.Fatalf("no operation succeeded: %v", r.Result.Total.Errors)
	}
	kinds := 0
	for k, share := range w.Mix {
		if share >= 50 {
			kinds++
		}
		for _, f := range r.Result.ByKind {
			if f.Kind == bench.OpKind(k).String() && share == 0 {
				t.Errorf("%d operations of kind %s", f.Succeeded, f.Kind)
			}
		}
	}
	if len(r.Result.ByKind) < kinds {
		t.Errorf("kinds %+v", r.Result.ByKind)
	}
	if l := r.Result.Total.Latency; !(0 < l.P50 && l.P50 <= l.P99 && l.P99 <= l.Max) {
		t.Errorf("%+v", l)
	}
	// All nodes run in the test's process.
	if len(r.Servers.Processes) != 1 || len(r.Servers.Processes[0].Nodes) != 3 || !r.Servers.CoversAllNodes ||
		r.Servers.CPUSeconds <= 0 {
		t.Errorf("%+v", r.Servers)
	}
	if r.ServerCPUPerMillion == nil || *r.ServerCPUPerMillion <= 0 {
		t.Error("no CPU time for a million operations")
	}
	if each := r.PerOperation; each.CompactedBytes == nil || each.Allocations == nil ||
		*each.Allocations <= 1 || *each.PeerRequests <= 0 {
		t.Errorf("an operation cost %+v", each)
	}
}

// checkBenchMakesNoSiblings checks that a benchmark with one client creates no siblings, even if it
// loads the same bucket twice.
func checkBenchMakesNoSiblings(t *testing.T, addr string) {
	for range 2 {
		r := cli{}.runBench(t, "--addr", addr, "--workload", "w", "--bucket", "kept", "--conflict", "siblings",
			"--items", "20", "--clients", "1", "--duration", "100ms")
		if r.Conflict != "siblings" || r.Result.Total.Succeeded == 0 {
			t.Errorf("%+v", r)
		}
	}
	out := cli{}.mustRun(t, "scan", "kept", "--addr", addr, "-o", "json", "-r", "all")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) != 20 {
		t.Errorf("%d items, want 20", len(lines))
	}
	for _, line := range lines {
		if !strings.Contains(line, `"siblings":false`) {
			t.Errorf("siblings: %.200s", line)
		}
	}
}

func TestBenchUsageErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		for _, args := range []string{
			"--workload z", "--distribution normal", "--items 0", "--value-bytes -1", "--clients 0", "--connections 0",
			"--duration 0s", "--warmup -1s", "--rate -1", "--rate NaN", "--even", "--max-errors 2",
			"--load-only --skip-load",
			"--conflict never", "-n -1", "-r most", "--strict --sloppy", "extra",
		} {
			r := c.run(t, append([]string{"bench"}, strings.Fields(args)...)...)
			if r.code != cmdenv.ExitUsage || r.stderr == "" || r.out != "" {
				t.Errorf("%s: exit %d: %s%s", args, r.code, r.out, r.stderr)
			}
		}
	})
}

func TestBenchWithMismatchedBucket(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		if r := c.run(t, "bench", "--skip-load"); r.code != cmdenv.ExitNotFound {
			t.Errorf("no bucket: exit %d: %s", r.code, r.stderr)
		}
		c.mustRun(t, "bucket", "create", "kept", "-n", "2")
		for _, args := range []string{"-n 3", "--conflict lww"} {
			r := c.run(t, append([]string{"bench", "-b", "kept"}, strings.Fields(args)...)...)
			if r.code != cmdenv.ExitPrecondition || !strings.Contains(r.stderr, "N=2") {
				t.Errorf("%s: exit %d: %s", args, r.code, r.stderr)
			}
		}
	})
}

// TestBenchCountsErrors checks that failed operations are counted by kind, and that too many fail
// the run.
func TestBenchCountsErrors(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		c := cli{cluster: memcluster.Start(t, 3)}
		c.mustRun(t, "bench", "--items", "20", "--load-only")
		c.cluster.Intercept(func(_ context.Context, method string, _ any) error {
			time.Sleep(time.Millisecond) // the synctest clock does not advance while nodes work
			if method != "Put" {
				return nil
			}
			return memcluster.ServerError(codes.FailedPrecondition, pb.Reason_REASON_TOO_MANY_SIBLINGS,
				"no more", 0, 0, 0)
		})
		args := []string{
			"bench", "--workload", "w", "--items", "20", "--skip-load", "--warmup", "0s",
			"--duration", "2s", "--clients", "4",
		}
		r := c.run(t, args...)
		if r.code != cmdenv.ExitFailed || !strings.Contains(r.out, "failed: too many siblings") ||
			!strings.Contains(r.stderr, "of the operations failed, but --max-errors allows only 1.0%") {
			t.Errorf("exit %d: %s%s", r.code, r.out, r.stderr)
		}
		// The nodes' HTTP ports are unreachable here, which causes a note but no failure.
		if !strings.Contains(r.stderr, "The total CPU time of the nodes is unknown.") {
			t.Errorf("%s", r.stderr)
		}
		if r := c.run(t, append(args, "--max-errors", "1")...); r.code != cmdenv.ExitOK {
			t.Errorf("exit %d: %s", r.code, r.stderr)
		}
		// A missing item also counts as an error.
		if r := c.run(t, append(args, "--workload", "c", "--distribution", "uniform", "--items", "1000000")...); !strings.Contains(r.out, "failed: item not found") {
			t.Errorf("%s%s", r.out, r.stderr)
		}
	})
}

// TestBenchInterrupted checks that Ctrl-C ends the run and prints the results so far.
func TestBenchInterrupted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		c := cli{cluster: memcluster.Start(t, 3), ctx: ctx}
		c.mustRun(t, "bench", "--items", "20", "--load-only")
		var gets atomic.Int64
		c.cluster.Intercept(func(_ context.Context, method string, _ any) error {
			if method == "Get" && gets.Add(1) == 100 {
				interrupt()
			}
			return nil
		})
		r := c.run(t, "bench", "--items", "20", "--skip-load", "--warmup", "0s", "--duration",
			"10m", "--clients", "4", "-o", "json")
		var report benchReport
		if err := json.Unmarshal([]byte(r.out), &report); err != nil || r.code != cmdenv.ExitFailed {
			t.Fatalf("exit %d: %v: %s%s", r.code, err, r.out, r.stderr)
		}
		if !report.Result.Interrupted || report.Result.Attempts() < 90 ||
			!strings.Contains(r.stderr, "bench interrupted") {
			t.Errorf("%+v: %s", report.Result, r.stderr)
		}
	})
}
