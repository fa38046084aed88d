//go:build unix

package main

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
)

// targetResult is a target and its measured results.
type targetResult struct {
	Workload string  `json:"workload"`
	Label    string  `json:"what"`
	Limit    float64 `json:"target"`
	// IsLowerBound is set if the target is a lower bound.
	IsLowerBound bool `json:"at_least"`
	// IsAdvisory is set if the row does not affect the exit code.
	IsAdvisory bool `json:"reference"`
	// Median is the median of Runs.
	Median float64   `json:"median"`
	Runs   []float64 `json:"runs"`
	Met    bool      `json:"met"`
}

// evaluateAllTargets evaluates the targets, skipping workloads and stores that were not measured. A
// target is missed if any run lacks its metric, for example because a node could not be scraped.
func evaluateAllTargets(rounds []round) []targetResult {
	rows := append([]targetResult{}, evaluateTargets(rounds, upperBounds, targetResult{})...)
	rows = append(rows, evaluateTargets(rounds, lowerBounds, targetResult{IsLowerBound: true})...)
	return append(rows, evaluateTargets(rounds, advisoryBounds, targetResult{IsAdvisory: true})...)
}

// evaluateTargets returns a result for each measured target. Each result starts as a copy of kind.
func evaluateTargets(rounds []round, targets []target, kind targetResult) (rows []targetResult) {
	for _, t := range targets {
		out := kind
		out.Workload, out.Label, out.Limit = t.workload, t.label, t.limit
		for _, r := range rounds {
			if value, measured := r.targetValue(t); measured {
				out.Runs = append(out.Runs, value)
			}
		}
		if len(out.Runs) == 0 {
			continue
		}
		out.Median = median(out.Runs)
		out.Met = slices.Min(out.Runs) > 0 && out.withinLimit()
		rows = append(rows, out)
	}
	return rows
}

func (r targetResult) withinLimit() bool {
	if r.IsLowerBound {
		return r.Median >= r.Limit
	}
	return r.Median <= r.Limit
}

// targetValue returns the round's value for a target, or 0 if the metric is missing. measured is false if
// the workload or store was not run.
func (r round) targetValue(t target) (result float64, measured bool) {
	own, measured := r.findReport(storeStarling, t.workload)
	if !measured || t.relativeTo == "" {
		return t.metric(own), measured
	}
	other, measured := r.findReport(t.relativeTo, t.workload)
	if base := t.metric(other); base > 0 {
		return t.metric(own) / base, measured
	}
	return 0, measured
}

// findReport returns the round's results for a store and workload.
func (r round) findReport(store, workload string) (found report, measured bool) {
	for _, s := range r.Measurements {
		if s.Store == store && s.Name == workload {
			return s.Report, true
		}
	}
	return report{}, false
}

// medians holds the median results of a store on a workload.
type medians struct {
	Workload  string  `json:"workload"`
	Store     string  `json:"store"`
	PerSecond float64 `json:"per_second"`
	// ServerCPU is in CPU-seconds per million operations. P50 and P99 are in milliseconds.
	ServerCPU float64 `json:"server_cpu_seconds_per_million"`
	P50       float64 `json:"p50_ms"`
	P99       float64 `json:"p99_ms"`
}

// allMedians returns the medians of every measured store and workload.
func allMedians(rounds []round) []medians {
	out := []medians{}
	for _, workload := range allMeasurements {
		for _, store := range storeNames {
			var all []report
			for _, r := range rounds {
				if found, measured := r.findReport(store, workload); measured {
					all = append(all, found)
				}
			}
			if len(all) == 0 {
				continue
			}
			medianOf := func(metric func(report) float64) float64 {
				var each []float64
				for _, r := range all {
					each = append(each, metric(r))
				}
				return median(each)
			}
			out = append(out, medians{
				Workload: workload, Store: store, ServerCPU: medianOf(serverCPU), P99: medianOf(p99),
				PerSecond: medianOf(opsPerSecond),
				P50:       medianOf(p50),
			})
		}
	}
	return out
}

// median returns the median, or 0 for an empty slice.
func median(values []float64) float64 {
	if len(values) == 0 {
		return 0
	}
	sorted := slices.SortedFunc(slices.Values(values), cmp.Compare[float64])
	middle := len(sorted) / 2
	if len(sorted)%2 == 1 {
		return sorted[middle]
	}
	return (sorted[middle-1] + sorted[middle]) / 2
}

// anyTargetMissed reports whether any target other than a reference was missed.
func anyTargetMissed(rows []targetResult) bool {
	return slices.ContainsFunc(rows, func(r targetResult) bool { return !r.Met && !r.IsAdvisory })
}

// renderMedians formats the medians as a table.
func renderMedians(all []medians) string {
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprintln(w, "\nWORKLOAD\tSTORE\tOPS/S\tSERVERS' CPU-SECONDS PER MILLION\tP50 MS\tP99 MS")
		for _, m := range all {
			fmt.Fprintf(w, "%s\t%s\t%.0f\t%s\t%s\t%s\n", strings.ToUpper(m.Workload), m.Store, m.PerSecond,
				formatValue(m.ServerCPU), formatLatency(m.P50), formatLatency(m.P99))
		}
	})
}

// renderTargets formats the targets as a table.
func renderTargets(rows []targetResult) string {
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprintln(w, "\nWORKLOAD\tFIGURE\tTARGET\tMEDIAN\tRUNS\tMET")
		for _, r := range rows {
			relation := "<="
			if r.IsLowerBound {
				relation = ">="
			}
			fmt.Fprintf(w, "%s\t%s\t%s %g\t%s\t%s\t%s\n", strings.ToUpper(r.Workload), r.Label, relation, r.Limit,
				formatValue(r.Median), formatValues(r.Runs), r.verdict())
		}
	})
}

func (r targetResult) verdict() string {
	switch {
	case r.IsAdvisory && r.Met:
		return "yes (reference)"
	case r.IsAdvisory:
		return "no (reference)"
	case r.Met:
		return "yes"
	}
	return "NO"
}

func tabulate(write func(*tabwriter.Writer)) string {
	var b strings.Builder
	w := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0)
	write(w)
	_ = w.Flush() // writing to a strings.Builder cannot fail
	return b.String()
}

func formatValue(f float64) string {
	if f >= 10 {
		return fmt.Sprintf("%.1f", f)
	}
	return fmt.Sprintf("%.2f", f)
}

func formatValues(values []float64) string {
	texts := make([]string, len(values))
	for i, f := range values {
		texts[i] = formatValue(f)
	}
	return strings.Join(texts, " ")
}

// formatLatency returns a dash for measurements that do not record latencies.
func formatLatency(ms float64) string {
	if ms == 0 {
		return "-"
	}
	return formatValue(ms)
}

// summaryLine formats a one-line summary of a measurement.
func summaryLine(store string, r report) string {
	l := r.Result.Total
	text := fmt.Sprintf("%-8s %7.0f ops/s", store, l.PerSecond)
	if l.Latency.P99 > 0 {
		text += fmt.Sprintf(", p50 %.2f ms, p99 %.2f ms", l.Latency.P50, l.Latency.P99)
	}
	if r.ServerCPU != nil {
		text += fmt.Sprintf(", CPU-seconds per million: servers %.1f", *r.ServerCPU)
	}
	if r.ClientCPU > 0 {
		text += fmt.Sprintf(", client %.1f", r.ClientCPU)
	}
	if r.Storage != nil {
		text += fmt.Sprintf(", debt %.0f MB, read amplification %.0f",
			r.Storage.CompactionDebt/1e6, r.Storage.ReadAmplification)
	}
	for _, key := range slices.Sorted(maps.Keys(r.Figures)) {
		text += fmt.Sprintf(", %s %s", key, formatValue(r.Figures[key]))
	}
	if l.Failed > 0 {
		text += fmt.Sprintf(", %d failed", l.Failed)
	}
	return text
}
