package benchcmd

import (
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/internal/tools/bench"
)

var rewrite = flag.Bool("rewrite", false, "rewrite the golden file")

// TestBenchReport compares the report for fixed results with a golden file.
func TestBenchReport(t *testing.T) {
	latency := func(ms float64) bench.Latency {
		return bench.Latency{Mean: ms, P50: ms, P90: 2 * ms, P99: 3 * ms, P999: 4 * ms, Max: 5 * ms}
	}
	perNode := func(name string, cpu float64) bench.ProcessUsage {
		return bench.ProcessUsage{
			Nodes: []string{name}, CPUSeconds: cpu, ResidentBytes: 64 << 20,
			Fsyncs: 500, FsyncSeconds: 1, PeerRequests: 300, PeerFrames: 100,
		}
	}
	r := &benchReport{
		Workload: "a", Distribution: "zipfian", Bucket: "bench", N: 3,
		ConflictPolicy: "lww", Items: 1000, ValueBytes: 1024,
		Clients: 64, Connections: 1, TargetOpsPerSecond: 500, ClientCPUSeconds: 0.06,
		Result: &bench.Result{
			Seconds: 2, NumNotStarted: 7, StartLag: latency(0.1),
			Total: bench.OpStats{
				Kind: "all", Succeeded: 999, Failed: 1, PerSecond: 499.5, Latency: latency(1.5),
				Histogram: []bench.HistogramBucket{{FromMillis: 0.5, ToMillis: 1, Count: 499},
					{FromMillis: 1, ToMillis: 2},
					{FromMillis: 2, ToMillis: 5, Count: 500}},
			},
			ByKind: []bench.OpStats{
				{Kind: "read", Succeeded: 500, PerSecond: 250, Latency: latency(1)},
				{
					Kind: "update", Succeeded: 499, Failed: 1, PerSecond: 249.5, Latency: latency(2),
					Errors: map[string]uint64{"overloaded": 1},
				},
			},
		},
		ServerUsage: &bench.ClusterUsage{
			Processes:  []bench.ProcessUsage{perNode("n1", 0.1), perNode("n2", 0.2)},
			CPUSeconds: 0.3, CoversAllNodes: true,
		},
	}
	// The report must tolerate a missing metric, here the bytes that compactions write.
	r.ServerUsage.Deltas = bench.Metrics{
		"go_memstats_mallocs_total": 99_900, "go_memstats_alloc_bytes_total": 9_990_000,
		"starling_storage_fsyncs_total": 250, "starling_peer_requests_sent_total": 1998,
		"starling_storage_wal_written_bytes_total":   1_023_000,
		"starling_storage_flush_written_bytes_total": 500_000,
	}
	var out, errs strings.Builder
	env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &errs})
	b := &benchRun{
		env: env, flags: &benchFlags{opsPerSecond: 500}, workload: bench.Workloads()[0],
		bucket: client.Bucket{Conflict: client.ConflictLWW},
	}
	if err := b.showReport(r); err != nil {
		t.Fatal(err)
	}
	if err := env.Stdout.Flush(); err != nil {
		t.Fatal(err)
	}
	const golden = "testdata/report.txt"
	if *rewrite {
		if err := os.WriteFile(golden, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if want, err := os.ReadFile(golden); err != nil || out.String() != string(want) {
		t.Errorf("got:\n%s\nwant (%s, %v):\n%s", out.String(), golden, err, want)
	}
	if errs.Len() != 0 {
		t.Errorf("notes: %s", errs.String())
	}
	if got := fmt.Sprintf("%.1f", *r.ServerCPUPerMillionOps); got != "300.3" {
		t.Errorf("%s CPU-seconds per million", got)
	}
}

func TestBenchReportMarksUnmeasuredFigures(t *testing.T) {
	failed := bench.OpStats{Kind: "read", Failed: 3}
	r := &benchReport{
		Result:      &bench.Result{Seconds: 2, Total: failed, ByKind: []bench.OpStats{failed}},
		ServerUsage: &bench.ClusterUsage{Processes: []bench.ProcessUsage{{Nodes: []string{"n1"}}}},
	}
	var out strings.Builder
	env := cmdenv.New(cmdenv.Streams{Out: &out, Err: &out})
	b := &benchRun{env: env, flags: &benchFlags{}}
	b.showLatencies(r.Result)
	b.showResourceUsage(r)
	if err := env.Stdout.Flush(); err != nil {
		t.Fatal(err)
	}
	if text := out.String(); strings.Contains(text, "0.0") || strings.Contains(text, "0 B") {
		t.Errorf("a latency, CPU time or memory size is shown as zero:\n%s", text)
	}
}
