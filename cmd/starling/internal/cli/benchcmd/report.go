package benchcmd

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/starling-db/starling/cmd/starling/internal/cli/cmdenv"
	"github.com/starling-db/starling/cmd/starling/internal/cli/render"
	"github.com/starling-db/starling/internal/tools/bench"
	"github.com/starling-db/starling/internal/tools/humanize"
)

// benchReport is the JSON form of a benchmark's results.
type benchReport struct {
	Workload     string `json:"workload"`
	Distribution string `json:"distribution"`
	Bucket       string `json:"bucket"`
	// N is the bucket's replication factor, and ConflictPolicy is its conflict policy.
	N              int    `json:"n"`
	ConflictPolicy string `json:"conflict"`
	Items          uint64 `json:"items"`
	ValueBytes     int    `json:"value_bytes"`
	Clients        int    `json:"clients"`
	Connections    int    `json:"connections"`
	// TargetOpsPerSecond is the target number of operations per second, or 0 if the workers ran
	// without a rate limit (closed loop).
	TargetOpsPerSecond float64 `json:"rate"`
	Seed               uint64  `json:"seed"`
	// Load is null if the load phase was skipped. Result and ServerUsage are null with --load-only.
	Load        *loadResult         `json:"load"`
	Result      *bench.Result       `json:"result"`
	ServerUsage *bench.ClusterUsage `json:"servers"`
	// ClientCPUSeconds is the CPU time of this process in seconds, or 0 if it is unavailable.
	ClientCPUSeconds float64 `json:"client_cpu_seconds"`
	// ServerCPUPerMillionOps and ClientCPUPerMillionOps are CPU seconds per million successful
	// operations. ServerCPUPerMillionOps is null unless all nodes reported metrics.
	ServerCPUPerMillionOps *float64 `json:"server_cpu_seconds_per_million"`
	ClientCPUPerMillionOps float64  `json:"client_cpu_seconds_per_million"`
	// CostPerOp is the average resource usage of one operation on all nodes. It is null if the
	// workload did not run.
	CostPerOp *bench.Cost `json:"per_operation"`
}

func (b *benchRun) newReport() *benchReport {
	return &benchReport{
		Workload: b.workload.Name, Distribution: string(b.distribution), Bucket: b.bucket.Name, N: b.bucket.N,
		ConflictPolicy: b.bucket.Conflict.String(), Items: b.flags.numItems, ValueBytes: b.flags.valueBytes,
		Clients:     b.flags.numWorkers,
		Connections: b.flags.connections, TargetOpsPerSecond: b.flags.opsPerSecond, Seed: b.flags.seed,
	}
}

// computePerOpStats computes the per-operation CPU time and resource usage from the measured
// totals.
func (r *benchReport) computePerOpStats() {
	if r.Result == nil {
		return
	}
	r.ClientCPUPerMillionOps = bench.PerMillionOps(r.ClientCPUSeconds, r.Result.Total.Succeeded)
	cost := r.ServerUsage.CostPerOp(r.Result.Total.Succeeded)
	r.CostPerOp = &cost
	if r.ServerUsage.CoversAllNodes && r.Result.Total.Succeeded > 0 {
		all := bench.PerMillionOps(r.ServerUsage.CPUSeconds, r.Result.Total.Succeeded)
		r.ServerCPUPerMillionOps = &all
	}
}

func (b *benchRun) showReport(r *benchReport) error {
	r.computePerOpStats()
	switch b.env.Output {
	case cmdenv.JSON:
		return b.env.WriteJSON(r)
	case cmdenv.Raw:
		if r.Result != nil {
			fmt.Fprintf(b.env.Stdout, "%.0f\n", r.Result.Total.PerSecond)
		}
		return nil
	}
	if r.Result == nil {
		return nil
	}
	loop := "closed loop"
	if r.TargetOpsPerSecond > 0 {
		loop = fmt.Sprintf("target rate %g per second", r.TargetOpsPerSecond)
	}
	fmt.Fprintf(b.env.Stdout,
		"workload %s (%s), %s distribution over %d items of %s\n%d workers, %s, N=%d, %s, %.1f s\n\n",
		r.Workload, b.workload.Description, r.Distribution, r.Items, humanize.Bytes(uint64(r.ValueBytes)),
		r.Clients, loop, r.N,
		render.ConflictPolicyName(b.bucket.Conflict), r.Result.Seconds)
	b.showLatencies(r.Result)
	b.showHistogram(r.Result.Total)
	b.showResourceUsage(r)
	b.showCostPerOp(r.CostPerOp)
	return nil
}

func (b *benchRun) showLatencies(r *bench.Result) {
	t := render.NewTable("OPERATION", "SUCCEEDED", "FAILED", "PER SECOND", "MEAN MS", "P50 MS",
		"P90 MS", "P99 MS", "P99.9 MS", "MAX MS").
		AlignRight(1, 2, 3, 4, 5, 6, 7, 8, 9)
	rows := slices.Clone(r.ByKind)
	if len(rows) != 1 {
		rows = append(rows, r.Total)
	}
	for _, f := range rows {
		cells := []any{f.Kind, f.Succeeded, f.Failed, fmt.Sprintf("%.0f", f.PerSecond)}
		for _, ms := range []float64{
			f.Latency.Mean, f.Latency.P50, f.Latency.P90, f.Latency.P99, f.Latency.P999, f.Latency.Max,
		} {
			cells = append(cells, measuredText(f.Succeeded > 0, "%.3f", ms))
		}
		t.Add(cells...)
	}
	t.Write(b.env.Stdout, nil)
	for _, f := range r.ByKind {
		for _, kind := range slices.Sorted(maps.Keys(f.Errors)) {
			fmt.Fprintf(b.env.Stdout, "%s: %d of the operations failed: %s\n",
				f.Kind, f.Errors[kind], benchErrorLabel(kind))
		}
	}
	if b.flags.opsPerSecond > 0 {
		fmt.Fprintf(b.env.Stdout,
			"Start delay (ms): p50 %.3f, p99 %.3f, max %.3f. Operations scheduled but not started: %d.\n",
			r.StartLag.P50, r.StartLag.P99, r.StartLag.Max, r.NumNotStarted)
		if r.NumNotStarted > 0 {
			fmt.Fprintln(b.env.Stdout, "The latencies are lower bounds, because some operations never started. "+
				"Increase --clients or reduce --rate.")
		}
	}
}

// measuredText formats a value, or returns a dash if it was not measured.
func measuredText(measured bool, format string, value any) string {
	if !measured {
		return "-"
	}
	return fmt.Sprintf(format, value)
}

// barWidth is the width of the longest histogram bar, in characters.
const barWidth = 50

// showHistogram prints a latency histogram of all successful operations. The bucket bounds follow
// the sequence 1, 2, 5, 10 and so on.
func (b *benchRun) showHistogram(f bench.OpStats) {
	fmt.Fprint(b.env.Stdout, "\nLatency histogram of all successful operations:\n\n")
	maxCount := uint64(1)
	for _, bar := range f.Histogram {
		maxCount = max(maxCount, bar.Count)
	}
	t := render.NewTable("UP TO MS", "COUNT", "SHARE", "").AlignRight(0, 1, 2)
	for _, bar := range f.Histogram {
		// Round up, so that every nonzero count has a visible bar.
		length := (bar.Count*barWidth + maxCount - 1) / maxCount
		t.Add(strconv.FormatFloat(bar.ToMillis, 'f', -1, 64), bar.Count,
			fmt.Sprintf("%.2f%%", 100*float64(bar.Count)/float64(max(f.Succeeded, 1))),
			strings.Repeat("#", int(length)))
	}
	t.Write(b.env.Stdout, nil)
}

func (b *benchRun) showResourceUsage(r *benchReport) {
	t := render.NewTable("PROCESS", "CPU SECONDS", "PER MILLION OPS", "RSS", "FSYNCS", "MS/FSYNC",
		"MESSAGES/BATCH").AlignRight(1, 2, 3, 4, 5, 6)
	ops := r.Result.Total.Succeeded
	// The CPU time is 0 if the process does not report it.
	cpuSeconds := func(seconds float64) string { return measuredText(seconds > 0, "%.2f", seconds) }
	cpuPerMillionOps := func(seconds float64) string {
		return measuredText(seconds > 0 && ops > 0, "%.1f", bench.PerMillionOps(seconds, ops))
	}
	var fsyncs, messages, frames float64
	for _, p := range r.ServerUsage.Processes {
		fsyncs, messages, frames = fsyncs+p.Fsyncs, messages+p.PeerRequests, frames+p.PeerFrames
		t.Add(strings.Join(p.Nodes, " "), cpuSeconds(p.CPUSeconds), cpuPerMillionOps(p.CPUSeconds),
			measuredText(p.ResidentBytes > 0, "%s", humanize.Bytes(p.ResidentBytes)),
			fmt.Sprintf("%.0f", p.Fsyncs), ratioText(1000*p.FsyncSeconds, p.Fsyncs),
			ratioText(p.PeerRequests, p.PeerFrames))
	}
	if len(r.ServerUsage.Processes) > 1 {
		t.Add("all nodes", cpuSeconds(r.ServerUsage.CPUSeconds), cpuPerMillionOps(r.ServerUsage.CPUSeconds), "-",
			fmt.Sprintf("%.0f", fsyncs), "-", ratioText(messages, frames))
	}
	t.Add("this client", cpuSeconds(r.ClientCPUSeconds), cpuPerMillionOps(r.ClientCPUSeconds), "-", "-", "-", "-")
	fmt.Fprint(b.env.Stdout,
		"\nResource usage (MESSAGES counts requests between nodes; a dash marks an unavailable value):\n\n")
	t.Write(b.env.Stdout, nil)
	for _, note := range r.ServerUsage.Notes {
		b.env.Notef("%s", note)
	}
	if !r.ServerUsage.CoversAllNodes {
		b.env.Notef("The total CPU time of the nodes is unknown.")
	}
}

// showCostPerOp prints the average cost of one operation, summed over all nodes.
func (b *benchRun) showCostPerOp(c *bench.Cost) {
	number := func(value *float64, format string) string {
		if value == nil {
			return "-"
		}
		return fmt.Sprintf(format, *value)
	}
	size := func(value *float64) string {
		if value == nil {
			return "-"
		}
		return humanize.Bytes(uint64(*value + 0.5))
	}
	t := render.NewTable("PER OPERATION", "ALLOCATIONS", "ALLOCATED", "FSYNCS", "MESSAGES",
		"WAL BYTES", "FLUSH BYTES", "COMPACTION BYTES").
		AlignRight(1, 2, 3, 4, 5, 6, 7)
	t.Add("all nodes", number(c.Allocations, "%.1f"), size(c.AllocatedBytes), number(c.Fsyncs, "%.3f"),
		number(c.PeerRequests, "%.2f"), size(c.WALBytes), size(c.FlushedBytes), size(c.CompactedBytes))
	fmt.Fprintln(b.env.Stdout)
	t.Write(b.env.Stdout, nil)
}

// ratioText formats a/b, or returns a dash if b is zero.
func ratioText(a, b float64) string {
	if b == 0 {
		return "-"
	}
	return fmt.Sprintf("%.2f", a/b)
}
