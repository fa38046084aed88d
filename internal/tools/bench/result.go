package bench

import (
	"math"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Result holds the measurements of a run.
type Result struct {
	// Seconds is the length of the period in which operations were started.
	Seconds float64 `json:"seconds"`
	// Total covers all operations. ByKind has an entry for each kind that occurred.
	Total  OpStats   `json:"all"`
	ByKind []OpStats `json:"kinds"`
	// NumNotStarted counts open-loop operations that were due but found no free worker before the
	// run ended.
	NumNotStarted uint64 `json:"not_started"`
	// StartLag is the delay between the scheduled and actual start of operations. It
	// is negligible in a closed loop, where operations have no fixed schedule.
	StartLag Latency `json:"start_lag"`
	// Interrupted reports whether the run was canceled early.
	Interrupted bool `json:"interrupted"`
}

// OpStats holds the statistics of one kind of operation.
type OpStats struct {
	Kind string `json:"kind"` // operation name, such as "read", or "all" for the total
	// Succeeded counts successes and Failed counts failures. Errors breaks Failed down by error
	// kind.
	Succeeded uint64            `json:"done"`
	Failed    uint64            `json:"failed"`
	Errors    map[string]uint64 `json:"errors"`
	// PerSecond is the throughput of operations that succeeded before the end of the run.
	PerSecond float64 `json:"per_second"`
	// Latency covers successful operations, measured from their scheduled start to avoid
	// coordinated omission.
	Latency Latency `json:"latency"`
	// Histogram holds the same latencies in buckets whose edges follow the series 1, 2, 5, 10, ...,
	// without leading or trailing empty buckets.
	Histogram []HistogramBucket `json:"histogram"`
}

// Latency summarizes latencies in milliseconds. All fields are 0 if there were no operations.
type Latency struct {
	Mean float64 `json:"mean_ms"`
	P50  float64 `json:"p50_ms"`
	P90  float64 `json:"p90_ms"`
	P99  float64 `json:"p99_ms"`
	P999 float64 `json:"p99_9_ms"`
	Max  float64 `json:"max_ms"`
}

// HistogramBucket is a histogram bucket that counts latencies in (FromMillis, ToMillis].
type HistogramBucket struct {
	FromMillis float64 `json:"from_ms"`
	ToMillis   float64 `json:"to_ms"`
	Count      uint64  `json:"count"`
}

// Attempts returns the number of operations that succeeded or failed.
func (r *Result) Attempts() uint64 { return r.Total.Succeeded + r.Total.Failed }

// ErrorFraction returns the fraction of attempts that failed.
func (r *Result) ErrorFraction() float64 {
	if r.Attempts() == 0 {
		return 0
	}
	return float64(r.Total.Failed) / float64(r.Attempts())
}

func newOpStats(kind string, t opCounters, elapsed time.Duration) OpStats {
	f := OpStats{
		Kind: kind, Succeeded: uint64(t.latency.TotalCount()), Errors: t.errorCountsByKind,
		Latency: newLatency(t.latency), Histogram: toHistogramBuckets(t.latency),
	}
	for _, n := range t.errorCountsByKind {
		f.Failed += n
	}
	if elapsed > 0 {
		f.PerSecond = float64(t.succeededBeforeEnd) / elapsed.Seconds()
	}
	return f
}

func newLatency(h *hdrhistogram.Histogram) Latency {
	if h.TotalCount() == 0 {
		return Latency{}
	}
	at := func(percentile float64) float64 { return nanosToMillis(float64(h.ValueAtPercentile(percentile))) }
	return Latency{
		Mean: nanosToMillis(h.Mean()), P50: at(50), P90: at(90), P99: at(99), P999: at(99.9),
		Max: nanosToMillis(float64(h.Max())),
	}
}

// nanosToMillis converts nanoseconds to milliseconds, rounded to the histogram's resolution of one
// microsecond.
func nanosToMillis(ns float64) float64 { return math.Round(ns/1e3) / 1e3 }

// toHistogramBuckets regroups a histogram into buckets with edges at 1, 2, 5, 10, ... microseconds.
func toHistogramBuckets(h *hdrhistogram.Histogram) (out []HistogramBucket) {
	edges := histogramBucketEdges()
	at := 0
	for _, b := range h.Distribution() {
		if b.Count == 0 {
			continue
		}
		// Assign an HDR bucket by its midpoint, because it may straddle an edge.
		middle := (float64(b.From) + float64(b.To)) / 2 / 1e6
		for at+1 < len(edges)-1 && middle > edges[at+1] {
			at++
			if len(out) > 0 {
				out = append(out, HistogramBucket{FromMillis: edges[at], ToMillis: edges[at+1]})
			}
		}
		if len(out) == 0 {
			out = append(out, HistogramBucket{FromMillis: edges[at], ToMillis: edges[at+1]})
		}
		out[len(out)-1].Count += uint64(b.Count)
	}
	return out
}

// histogramBucketEdges returns the bucket edges in milliseconds: 0, then a 1-2-5 series from one
// microsecond to beyond maxLatency.
func histogramBucketEdges() []float64 {
	out := []float64{0}
	for power := -3; power <= 6; power++ {
		for _, step := range []float64{1, 2, 5} {
			// Dividing gives the float64 that is nearest to the decimal number; multiplying by
			// 0.001 does not.
			if power < 0 {
				out = append(out, step/math.Pow10(-power))
			} else {
				out = append(out, step*math.Pow10(power))
			}
		}
	}
	return out
}
