//go:build unix

package main

import (
	"fmt"
	"strings"
	"text/tabwriter"
)

// Phases of the size suite that write every row.
const (
	loadPhase      = "load"
	overwritePhase = "overwrite"
)

// storageSample holds storage metrics. Each is the maximum over all nodes.
type storageSample struct {
	CompactionDebt    float64 `json:"compaction_debt_bytes"`
	ReadAmplification float64 `json:"read_amplification"`
}

func (s storageSample) max(t storageSample) storageSample {
	return storageSample{max(s.CompactionDebt, t.CompactionDebt), max(s.ReadAmplification, t.ReadAmplification)}
}

// loadSample is the state of a load after it has written Rows rows.
type loadSample struct {
	Rows    int     `json:"rows"`
	Seconds float64 `json:"seconds"`
	storageSample
}

// sustainedLoad holds the results of a load or overwrite phase.
type sustainedLoad struct {
	Phase         string  `json:"phase"`
	Store         string  `json:"store"`
	Rows          int     `json:"rows"`
	RowsPerSecond float64 `json:"per_second"`
	ServerCPU     float64 `json:"server_cpu_seconds_per_million"`
	// DiskBytes is the disk use of all nodes right after the last write. LiveBytes is the size of
	// the keys and values of all replicas.
	DiskBytes float64 `json:"disk_bytes"`
	LiveBytes float64 `json:"live_bytes"`
	// BytesWrittenPerNode is the size of the keys and values that the phase wrote to an average node.
	BytesWrittenPerNode float64 `json:"written_bytes_per_node"`
	// Samples is sorted by Rows, and its last element is the end of the load.
	Samples []loadSample `json:"samples"`

	// summarize computes the remaining fields. FirstTenthRate and LastTenthRate are in rows per second.
	FirstTenthRate float64       `json:"first_tenth_per_second"`
	LastTenthRate  float64       `json:"last_tenth_per_second"`
	Peak           storageSample `json:"peak"`
	// DebtGrowth is the increase in compaction debt per byte written, or nil if there are too few
	// samples. It compares the mean debt of the last third of the load with that of the middle
	// third. The first third is excluded, because the debt needs time to reach a steady level.
	DebtGrowth *float64 `json:"debt_growth"`
}

func (l *sustainedLoad) summarize() {
	rows := float64(l.Rows)
	l.FirstTenthRate = rows / 10 / l.secondsAt(rows/10)
	l.LastTenthRate = rows / 10 / (l.secondsAt(rows) - l.secondsAt(rows*0.9))
	var debt, samples [3]float64
	for _, s := range l.Samples {
		l.Peak = l.Peak.max(s.storageSample)
		third := (3*s.Rows - 1) / l.Rows
		debt[third] += s.CompactionDebt
		samples[third]++
	}
	if samples[1] > 0 && samples[2] > 0 {
		l.DebtGrowth = new((debt[2]/samples[2] - debt[1]/samples[1]) / (l.BytesWrittenPerNode / 3))
	}
}

// secondsAt interpolates the time at which the load had written the given number of rows.
func (l *sustainedLoad) secondsAt(rows float64) float64 {
	var prev loadSample
	for _, s := range l.Samples {
		if float64(s.Rows) >= rows {
			share := (rows - float64(prev.Rows)) / float64(s.Rows-prev.Rows)
			return prev.Seconds + share*(s.Seconds-prev.Seconds)
		}
		prev = s
	}
	return prev.Seconds
}

// evaluateSizeTargets evaluates the absolute targets of the size suite for the current build.
func evaluateSizeTargets(loads []sustainedLoad, rounds []round) (rows []targetResult) {
	const amplification = "peak read amplification"
	for _, l := range loads {
		if l.Store != storeStarling {
			continue
		}
		rows = append(rows,
			evaluateSingleValue(l.Phase, amplification, maxReadAmplification, false, &l.Peak.ReadAmplification))
		if l.Phase == loadPhase {
			rows = append(rows, evaluateSingleValue(l.Phase, "rate of the last tenth relative to the first",
				minLastTenthRatio, true, new(l.LastTenthRate/l.FirstTenthRate)))
			continue
		}
		rows = append(rows,
			evaluateSingleValue(l.Phase, "growth of compaction debt per byte written",
				maxDebtGrowth, false, l.DebtGrowth),
			evaluateSingleValue(l.Phase, "disk use relative to live data",
				maxSpaceAmplification, false, new(l.DiskBytes/l.LiveBytes)))
	}
	var peak storageSample
	sampled := false
	for _, r := range rounds {
		for _, s := range r.Measurements {
			if s.Store == storeStarling && s.Report.Storage != nil {
				peak, sampled = peak.max(*s.Report.Storage), true
			}
		}
	}
	if sampled {
		rows = append(rows,
			evaluateSingleValue("runs", amplification, maxReadAmplification, false, &peak.ReadAmplification))
	}
	return rows
}

// evaluateSingleValue evaluates a target that is measured once. The target is missed if value is nil.
func evaluateSingleValue(phase, label string, limit float64, atLeast bool, value *float64) targetResult {
	r := targetResult{Workload: phase, Label: label, Limit: limit, IsLowerBound: atLeast, Runs: []float64{}}
	if value != nil {
		r.Median, r.Runs = *value, []float64{*value}
		r.Met = r.withinLimit()
	}
	return r
}

// renderLoads formats the loads as a table.
func renderLoads(loads []sustainedLoad) string {
	if len(loads) == 0 {
		return ""
	}
	return tabulate(func(w *tabwriter.Writer) {
		fmt.Fprintln(w, "\nPHASE\tSTORE\tROWS/S\tFIRST TENTH\tLAST TENTH\tCPU-SECONDS PER MILLION"+
			"\tPEAK DEBT MB\tPEAK READ AMP\tDISK/LIVE")
		for _, l := range loads {
			fmt.Fprintf(w, "%s\t%s\t%.0f\t%.0f\t%.0f\t%s\t%.0f\t%.0f\t%s\n", strings.ToUpper(l.Phase), l.Store,
				l.RowsPerSecond, l.FirstTenthRate, l.LastTenthRate, formatValue(l.ServerCPU),
				l.Peak.CompactionDebt/1e6, l.Peak.ReadAmplification, formatValue(l.DiskBytes/l.LiveBytes))
		}
	})
}
