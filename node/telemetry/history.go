package telemetry

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// A History records one sample (HistorySample) every historyInterval and retains historyLength
// samples, which cover one hour.
const (
	historyInterval = 10 * time.Second
	historyLength   = 360
)

// HistorySample summarizes the node's activity during one interval.
type HistorySample struct {
	// End is the end of the interval.
	End time.Time
	// Requests is the number of client requests per second, and Failed is the number per second
	// that were rejected or failed.
	Requests, Failed float64
	// Typical and Slow are the p50 and p99 latencies.
	Typical, Slow time.Duration
	// DiskBytes is the disk space used by the data.
	DiskBytes uint64
}

// Disk reports the disk space used by the data.
type Disk interface{ DiskBytes() uint64 }

// History records the node's activity during the last hour, in about 25 KB.
type History struct {
	metrics *Metrics
	disk    Disk
	samples atomic.Pointer[[]HistorySample] // immutable once published
}

// NewHistory returns an empty history.
func NewHistory(m *Metrics, disk Disk) *History {
	h := &History{metrics: m, disk: disk}
	h.samples.Store(new([]HistorySample))
	return h
}

// Samples returns the recorded samples, oldest first. The caller must not modify the slice.
func (h *History) Samples() []HistorySample { return *h.samples.Load() }

// Run records a sample every historyInterval until ctx is canceled.
func (h *History) Run(ctx context.Context, now func() time.Time) {
	ticker := time.NewTicker(historyInterval)
	defer ticker.Stop()
	for before := h.metrics.requestTotals(); ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		after := h.metrics.requestTotals()
		m := after.since(before, historyInterval)
		m.End, m.DiskBytes = now(), h.disk.DiskBytes()
		all := append(slices.Clone(h.Samples()), m)
		all = all[max(len(all)-historyLength, 0):]
		h.samples.Store(&all)
		before = after
	}
}

// requestTotals holds the cumulative request counts since the node started.
type requestTotals struct {
	total, failed  float64
	latencyBuckets []uint64 // cumulative latency histogram, with the bounds in latencyBucketBounds
}

func (m *Metrics) requestTotals() requestTotals {
	t := requestTotals{latencyBuckets: make([]uint64, len(latencyBucketBounds))}
	forEachMetric(m.requests, func(d *dto.Metric) {
		t.total += d.GetCounter().GetValue()
		for _, l := range d.GetLabel() {
			if l.GetName() == "result" && l.GetValue() != "ok" {
				t.failed += d.GetCounter().GetValue()
			}
		}
	})
	forEachMetric(m.latency, func(d *dto.Metric) {
		for i, b := range d.GetHistogram().GetBucket() {
			if i < len(t.latencyBuckets) {
				t.latencyBuckets[i] += b.GetCumulativeCount()
			}
		}
	})
	return t
}

// forEachMetric reads all metrics of a collector.
func forEachMetric(c prometheus.Collector, read func(*dto.Metric)) {
	all := make(chan prometheus.Metric)
	go func() { // finishes before forEachMetric returns
		c.Collect(all)
		close(all)
	}()
	for m := range all {
		var d dto.Metric
		if m.Write(&d) == nil {
			read(&d)
		}
	}
}

// since returns the activity between two readings of the totals.
func (t requestTotals) since(before requestTotals, length time.Duration) HistorySample {
	buckets := make([]float64, len(t.latencyBuckets))
	for i := range buckets {
		buckets[i] = float64(t.latencyBuckets[i] - before.latencyBuckets[i])
	}
	all := t.total - before.total
	return HistorySample{
		Requests: all / length.Seconds(), Failed: (t.failed - before.failed) / length.Seconds(),
		Typical: latencyAtRank(buckets, all*.5), Slow: latencyAtRank(buckets, all*.99),
	}
}

// latencyAtRank estimates the latency of the rank-th fastest request by linear interpolation.
// buckets is a cumulative histogram whose upper bounds are latencyBucketBounds.
func latencyAtRank(buckets []float64, rank float64) time.Duration {
	if rank <= 0 {
		return 0
	}
	lowerBound, lowerCount := 0.0, 0.0
	for i, n := range buckets {
		if n >= rank {
			return time.Duration((lowerBound +
				(latencyBucketBounds[i]-lowerBound)*(rank-lowerCount)/(n-lowerCount)) * float64(time.Second))
		}
		lowerBound, lowerCount = latencyBucketBounds[i], n
	}
	return time.Duration(lowerBound * float64(time.Second))
}
