//go:build unix

package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/internal/tools/bench"
)

// makeStep returns a step with the given results. A cpu of 0 means that the metric is missing.
func makeStep(store, workload string, p99, cpu float64) measurement {
	r := report{Result: &bench.Result{Total: bench.OpStats{PerSecond: 1000, Latency: bench.Latency{P50: 1, P99: p99}}}}
	if cpu > 0 {
		r.ServerCPU = &cpu
	}
	return measurement{Name: workload, Store: store, Report: r}
}

// roundAtSpeed returns a round that beats the reference bounds by a factor of speed. It misses them if
// speed is below 1.
func roundAtSpeed(speed float64) round {
	var r round
	for workload, limit := range map[string]float64{"a": 1.3, "b": 1.2, "c": 1.3, "w": 1.4} {
		own := makeStep(storeStarling, workload, 15/speed, 40*limit/speed)
		own.Report.Servers = &bench.ClusterUsage{Processes: []bench.ProcessUsage{{ResidentBytes: 1 << 20},
			{ResidentBytes: uint64(300 << 20 / speed)}, {}}}
		r.Measurements = append(r.Measurements, own, makeStep(storeBaseline, workload, 5, 40))
	}
	return r
}

// withoutStore returns r without the steps of the given store.
func withoutStore(store string, r round) (out round) {
	for _, s := range r.Measurements {
		if s.Store != store {
			out.Measurements = append(out.Measurements, s)
		}
	}
	return out
}

func TestEvaluateAllTargets(t *testing.T) {
	unknown := round{
		Measurements: []measurement{makeStep(storeStarling, "c", 1, 0), makeStep(storeBaseline, "c", 1, 40)},
	}
	unknownFloor := round{
		Measurements: []measurement{makeStep(storeStarling, "c", 1, 40), makeStep(storeBaseline, "c", 1, 0)},
	}
	for _, c := range []struct {
		name         string
		rounds       []round
		rows, missed int
	}{
		{"just met", []round{roundAtSpeed(1)}, 6, 0},
		{"all missed", []round{roundAtSpeed(0.9)}, 6, 6},
		{"the median counts", []round{roundAtSpeed(0.5), roundAtSpeed(1.1), roundAtSpeed(1.2)}, 6, 0},
		{"the median of two is their mean", []round{roundAtSpeed(0.9), roundAtSpeed(1.5)}, 6, 0},
		{"no baseline", []round{withoutStore(storeBaseline, roundAtSpeed(1))}, 2, 0},
		{"Starling is not measured", []round{withoutStore(storeStarling, roundAtSpeed(1))}, 0, 0},
		{"no round", nil, 0, 0},
		{"metric missing in one run", []round{roundAtSpeed(2), unknown, roundAtSpeed(2)}, 6, 1},
		{"baseline metric missing in one run", []round{roundAtSpeed(2), unknownFloor, roundAtSpeed(2)}, 6, 1},
	} {
		rows := evaluateAllTargets(c.rounds)
		n := 0
		for _, r := range rows {
			if !r.Met {
				n++
			}
		}
		if len(rows) != c.rows || n != c.missed || anyTargetMissed(rows) {
			t.Errorf("%s: %d missed, want %d:\n%s", c.name, n, c.missed, renderTargets(rows))
		}
	}
}

func TestTargetsRelativeToRelease(t *testing.T) {
	// The release runs 1,000 operations per second and uses 100 CPU-seconds per million.
	for _, c := range []struct {
		cpu, perSecond float64
		regressed      bool
	}{
		{100, 1000, false}, {50, 2000, false}, {110, 850, false}, {111, 1000, true}, {100, 849, true},
	} {
		for _, name := range slices.Concat(allWorkloads, bulkMeasurements, sizeMeasurements) {
			own := makeStep(storeStarling, name, 1, c.cpu)
			own.Report.Result.Total.PerSecond = c.perSecond
			r := round{Measurements: []measurement{own, makeStep(storeRelease, name, 1, 100)}}
			rows := evaluateAllTargets([]round{r})
			table := renderTargets(rows)
			showsLimits := strings.Contains(table, "<= 1.1") && strings.Contains(table, ">= 0.85")
			if anyTargetMissed(rows) != c.regressed || !showsLimits {
				t.Errorf("%s with %+v:%s", name, c, table)
			}
			if rows := evaluateAllTargets([]round{withoutStore(storeRelease, r)}); anyTargetMissed(rows) {
				t.Errorf("%s is missed without a release:%s", name, renderTargets(rows))
			}
		}
	}
	noCPU := round{Measurements: []measurement{makeStep(storeStarling, "c", 1, 0), makeStep(storeRelease, "c", 1, 100)}}
	if !anyTargetMissed(evaluateAllTargets([]round{noCPU})) {
		t.Error("a target is met although its metric is missing")
	}
}

func TestMedian(t *testing.T) {
	for _, c := range []struct {
		values []float64
		want   float64
	}{{nil, 0}, {[]float64{3}, 3}, {[]float64{5, 1}, 3}, {[]float64{9, 1, 2}, 2}} {
		if got := median(c.values); got != c.want {
			t.Errorf("median of %v = %v, want %v", c.values, got, c.want)
		}
	}
}

func TestRenderResultTables(t *testing.T) {
	rounds := []round{roundAtSpeed(1.25), roundAtSpeed(1), roundAtSpeed(0.5)}
	got := renderMedians(allMedians(rounds)) + renderTargets(evaluateAllTargets(rounds))
	want := `
WORKLOAD  STORE     OPS/S  SERVERS' CPU-SECONDS PER MILLION  P50 MS  P99 MS
A         starling  1000   52.0                              1.00    15.0
A         floor     1000   40.0                              1.00    5.00
B         starling  1000   48.0                              1.00    15.0
B         floor     1000   40.0                              1.00    5.00
C         starling  1000   52.0                              1.00    15.0
C         floor     1000   40.0                              1.00    5.00
W         starling  1000   56.0                              1.00    15.0
W         floor     1000   40.0                              1.00    5.00

WORKLOAD  FIGURE                               TARGET  MEDIAN  RUNS               MET
A         server CPU relative to the baseline  <= 1.3  1.30    1.04 1.30 2.60     yes (reference)
B         server CPU relative to the baseline  <= 1.2  1.20    0.96 1.20 2.40     yes (reference)
C         server CPU relative to the baseline  <= 1.3  1.30    1.04 1.30 2.60     yes (reference)
W         server CPU relative to the baseline  <= 1.4  1.40    1.12 1.40 2.80     yes (reference)
A         99th percentile in ms                <= 15   15.0    12.0 15.0 30.0     yes (reference)
W         resident MiB, the largest node       <= 300  300.0   240.0 300.0 600.0  yes (reference)
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	if got := renderTargets(evaluateAllTargets([]round{roundAtSpeed(0.5)})); strings.Count(got, "no (reference)") != 6 {
		t.Errorf("%s", got)
	}
}

func TestMeanCosts(t *testing.T) {
	makeRound := func(allocations, flushed float64, compacted *float64) round {
		s := makeStep(storeStarling, "w", 1, 1)
		s.Report.PerOperation = &bench.Cost{
			Allocations: &allocations, FlushedBytes: &flushed, CompactedBytes: compacted,
		}
		return round{
			Measurements: []measurement{s, makeStep(storeBaseline, "w", 1, 1), makeStep(storeStarling, "a", 1, 1)},
		}
	}
	compacted := 2500.0
	got := renderCosts(meanCosts([]round{
		makeRound(120, 0, &compacted), makeRound(100, 6000, nil), makeRound(140, 0, &compacted),
	}))
	want := `
STARLING, PER OPERATION  ALLOCATIONS  BYTES  FSYNCS  MESSAGES  LOG BYTES  FLUSHED  COMPACTED
W                        120.0        -      -       -         -          2000     -
`
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	if got := renderCosts(meanCosts(nil)); got != "" {
		t.Error(got)
	}
}

func TestSubtractReads(t *testing.T) {
	var r round
	add := func(store, workload string, cpu float64) {
		r.Measurements = append(r.Measurements, measurement{workload, store, report{ServerCPU: &cpu}})
	}
	add(storeStarling, "w", 120)
	add(storeRelease, "w", 230)
	if derived := r.subtractReads(); len(derived) > 0 {
		t.Errorf("without workload C: got %+v, want no measurement", derived)
	}
	add(storeStarling, "c", 20)
	add(storeRelease, "c", 30)
	rows := evaluateTargets([]round{{r.subtractReads()}}, upperBounds, targetResult{})
	if len(rows) != 1 || rows[0].Workload != writesWithoutReads || rows[0].Median != 0.5 {
		t.Errorf("got %+v, want one ratio of 0.5", rows)
	}
}
