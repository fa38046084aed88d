package bench

import (
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// The range and precision of latency histograms. Latencies outside the range are clamped.
const (
	minLatency        = time.Microsecond
	maxLatency        = 10 * time.Minute
	significantDigits = 3
)

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(int64(minLatency), int64(maxLatency), significantDigits)
}

func recordLatency(h *hdrhistogram.Histogram, d time.Duration) {
	_ = h.RecordValue(int64(min(max(d, 0), maxLatency))) // cannot fail for a clamped value
}

// recorder records the outcomes of operations. It is safe for concurrent use.
type recorder struct {
	end time.Time // scheduled end of the benchmark run

	mu             sync.Mutex
	countersByKind [numKinds]opCounters
	// startLag records the delay between each operation's scheduled and actual start.
	startLag *hdrhistogram.Histogram
}

// opCounters accumulates the outcomes of one kind of operation.
type opCounters struct {
	latency *hdrhistogram.Histogram
	// succeededBeforeEnd counts the operations that succeeded before the end of the run.
	succeededBeforeEnd uint64
	errorCountsByKind  map[string]uint64 // failures, keyed by the label from Options.ErrorKind
}

// newRecorder returns a recorder for a run that ends at end.
func newRecorder(end time.Time) *recorder {
	r := &recorder{end: end, startLag: newHistogram()}
	for k := range r.countersByKind {
		r.countersByKind[k] = opCounters{latency: newHistogram(), errorCountsByKind: make(map[string]uint64)}
	}
	return r
}

// recordSuccess records a successful operation. intended is its scheduled start, and began is its
// actual start. Latency is measured from the scheduled start.
func (r *recorder) recordSuccess(k OpKind, intended, began, ended time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.countersByKind[k]
	recordLatency(t.latency, ended.Sub(intended))
	recordLatency(r.startLag, began.Sub(intended))
	if !ended.After(r.end) {
		t.succeededBeforeEnd++
	}
}

// recordFailure records a failed operation. kind is the error's label from Options.ErrorKind.
func (r *recorder) recordFailure(k OpKind, intended, began time.Time, kind string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.countersByKind[k].errorCountsByKind[kind]++
	recordLatency(r.startLag, began.Sub(intended))
}

// result summarizes the run. missed is the number of operations that were due but never started.
// result must be called only after all recording has finished.
func (r *recorder) result(elapsed time.Duration, missed uint64, interrupted bool) *Result {
	out := &Result{Seconds: elapsed.Seconds(), NumNotStarted: missed, Interrupted: interrupted,
		StartLag: newLatency(r.startLag)}
	all := opCounters{latency: newHistogram(), errorCountsByKind: make(map[string]uint64)}
	for k, t := range r.countersByKind {
		if t.latency.TotalCount() == 0 && len(t.errorCountsByKind) == 0 {
			continue
		}
		out.ByKind = append(out.ByKind, newOpStats(OpKind(k).String(), t, elapsed))
		all.latency.Merge(t.latency)
		all.succeededBeforeEnd += t.succeededBeforeEnd
		for kind, n := range t.errorCountsByKind {
			all.errorCountsByKind[kind] += n
		}
	}
	out.Total = newOpStats("all", all, elapsed)
	return out
}
