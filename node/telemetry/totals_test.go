package telemetry

import (
	"slices"
	"testing"
	"time"
)

// The latency bucket bounds are part of the peer protocol and must not change, because nodes that
// run different releases add up their histograms by bucket index.
func TestLatencyBoundsMatchPeerProtocol(t *testing.T) {
	want := []float64{.0002, .0005, .001, .002, .005, .01, .02, .05, .1, .2, .5, 1, 2, 5, 10, 30}
	if !slices.Equal(latencyBucketBounds, want) || len(LatencyHistogram{}) != len(want)+1 {
		t.Errorf("the bounds are %v, but ActivityTotals.latency_counts specifies %v", latencyBucketBounds, want)
	}
}

func TestRequestTotals(t *testing.T) {
	m := NewMetrics("test")
	m.RecordRequest("get", "quorum", "TIMEOUT", time.Second)
	before := m.RequestTotals()
	for range 8 {
		m.RecordRequest("get", "quorum", "ok", 1500*time.Microsecond)
		m.RecordRequest("digest", "quorum", "ok", time.Microsecond)
		m.RecordRequest("watch", "default", "CANCELED", 20*time.Second)
		m.RecordRequest("wait_change", "default", "ok", 20*time.Second)
	}
	for range 3 { // only one of these requests reaches RecordRequest
		m.RecordShed()
	}
	m.RecordRequest("put", "quorum", "OVERLOADED", 150*time.Millisecond)
	m.RecordRequest("touch", "one", "PRECONDITION_FAILED", time.Minute)
	got := m.RequestTotals().Sub(before)
	if want := (RequestTotals{LatencyHistogram{3: 8, 9: 1, 16: 1}, 1, 3, 1}); got != want ||
		got.EarlyRejections() != 2 {
		t.Fatalf("got %v, want %v", got, want)
	}
	for q, want := range map[float64]time.Duration{
		.5: 1625 * time.Microsecond, .85: 150 * time.Millisecond, .99: 30 * time.Second,
	} {
		if got := got.Latency.Quantile(q).Round(time.Microsecond); got != want {
			t.Errorf("quantile %v is %v, want %v", q, got, want)
		}
	}
	if got := new(LatencyHistogram).Quantile(.5); got != 0 {
		t.Errorf("the median of no requests is %v", got)
	}
}
