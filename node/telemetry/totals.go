package telemetry

import (
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
)

// LatencyHistogram counts requests by latency. Element i counts the requests in the bucket whose
// upper bound is latencyBucketBounds[i], and the last element counts all slower requests. Nodes
// exchange these counts, so the bounds are part of the peer protocol.
type LatencyHistogram [17]uint64

// Add adds the counts of other to h.
func (h *LatencyHistogram) Add(other *LatencyHistogram) {
	for i, n := range other {
		h[i] += n
	}
}

// Count returns the number of requests.
func (h *LatencyHistogram) Count() (total uint64) {
	for _, n := range h {
		total += n
	}
	return total
}

// Quantile estimates the q-quantile by linear interpolation within a bucket, as Prometheus does. It
// returns 0 for an empty histogram, and never more than the highest finite bound.
func (h *LatencyHistogram) Quantile(q float64) time.Duration {
	rank := q * float64(h.Count())
	if rank <= 0 {
		return 0
	}
	lower := 0.0
	for i, upper := range latencyBucketBounds {
		n := float64(h[i])
		if rank <= n {
			lower += (upper - lower) * rank / n
			break
		}
		lower, rank = upper, rank-n
	}
	return time.Duration(lower * float64(time.Second))
}

// RequestTotals holds cumulative counts of client requests.
type RequestTotals struct {
	Latency LatencyHistogram
	// Failures counts the requests in Latency that were rejected or failed. An unmet write condition
	// is not a failure, and neither is a request that its client canceled.
	Failures uint64
	// numShed counts all requests rejected because of overload. numOverloadedResults counts the
	// requests that the per-request metrics recorded with the result OVERLOADED. The difference
	// estimates how many were rejected before they reached those metrics (see EarlyRejections).
	numShed, numOverloadedResults uint64
}

// Sub returns the requests between an earlier reading and t.
func (t RequestTotals) Sub(before RequestTotals) RequestTotals {
	t.Failures -= before.Failures
	t.numShed -= before.numShed
	t.numOverloadedResults -= before.numOverloadedResults
	for i, n := range before.Latency {
		t.Latency[i] -= n
	}
	return t
}

// EarlyRejections estimates the number of requests that were rejected for overload before they
// reached the per-request metrics, and are therefore in neither Latency nor Failures. It is the
// number of shed requests minus those that were recorded with the result OVERLOADED.
func (t RequestTotals) EarlyRejections() uint64 {
	return t.numShed - min(t.numShed, t.numOverloadedResults)
}

// RequestTotals returns the client requests since the node started. It omits digest requests,
// because a client-coordinated read would otherwise count once per replica. It also omits watches
// and long polls, because they wait for changes and so have no meaningful latency.
func (m *Metrics) RequestTotals() (t RequestTotals) {
	counted := func(d *dto.Metric) bool { return !hasLabel(d, "verb", "digest", "watch", "wait_change", "history") }
	forEachMetric(m.shedRequests, func(d *dto.Metric) { t.numShed = uint64(d.GetCounter().GetValue()) })
	forEachMetric(m.requests, func(d *dto.Metric) {
		n := uint64(d.GetCounter().GetValue())
		if counted(d) && !hasLabel(d, "result", "ok", "PRECONDITION_FAILED", ResultCanceled) {
			t.Failures += n
		}
		if hasLabel(d, "result", "OVERLOADED") {
			t.numOverloadedResults += n
		}
	})
	forEachMetric(m.latency, func(d *dto.Metric) {
		if !counted(d) {
			return
		}
		var faster uint64
		for i, b := range d.GetHistogram().GetBucket() {
			t.Latency[i] += b.GetCumulativeCount() - faster
			faster = b.GetCumulativeCount()
		}
		t.Latency[len(latencyBucketBounds)] += d.GetHistogram().GetSampleCount() - faster
	})
	return t
}

// SharedTotals returns the number of reads and writes that sharing has saved since the node started, by kind.
func (m *Metrics) SharedTotals() map[string]int {
	totals := map[string]int{}
	forEachMetric(m.sharedOperations, func(d *dto.Metric) {
		totals[d.GetLabel()[0].GetValue()] = int(d.GetCounter().GetValue())
	})
	return totals
}

// OptimisticTotals returns the numbers of optimistic sets since the node started.
func (m *Metrics) OptimisticTotals() (confirmed, unconfirmed int) {
	forEachMetric(m.confirmedSets, func(d *dto.Metric) { confirmed = int(d.GetCounter().GetValue()) })
	forEachMetric(m.unconfirmedSets, func(d *dto.Metric) { unconfirmed = int(d.GetCounter().GetValue()) })
	return confirmed, unconfirmed
}

// GroupTotals returns the number of grouped writes since the node started, and that of ungrouped writes by reason.
func (m *Metrics) GroupTotals() (grouped int, ungrouped map[string]int) {
	ungrouped = map[string]int{}
	forEachMetric(m.groupedWrites, func(d *dto.Metric) { grouped = int(d.GetCounter().GetValue()) })
	forEachMetric(m.ungroupedWrites, func(d *dto.Metric) {
		ungrouped[d.GetLabel()[0].GetValue()] = int(d.GetCounter().GetValue())
	})
	return grouped, ungrouped
}

// LeafHashTotals returns the numbers of leaf hashes that did and did not confirm a read since the node started.
func (m *Metrics) LeafHashTotals() (matches, mismatches int) {
	forEachMetric(m.leafHashMatches, func(d *dto.Metric) { matches = int(d.GetCounter().GetValue()) })
	forEachMetric(m.leafHashMismatches, func(d *dto.Metric) { mismatches = int(d.GetCounter().GetValue()) })
	return matches, mismatches
}

// QueryLeafHashTotals is like LeafHashTotals for the pages of queries.
func (m *Metrics) QueryLeafHashTotals() (matches, mismatches int) {
	forEachMetric(m.pagesConfirmed, func(d *dto.Metric) { matches = int(d.GetCounter().GetValue()) })
	forEachMetric(m.pagesUnconfirmed, func(d *dto.Metric) { mismatches = int(d.GetCounter().GetValue()) })
	return matches, mismatches
}

// hasLabel reports whether d has the named label with one of the given values.
func hasLabel(d *dto.Metric, name string, values ...string) bool {
	return slices.ContainsFunc(d.GetLabel(), func(l *dto.LabelPair) bool {
		return l.GetName() == name && slices.Contains(values, l.GetValue())
	})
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
