package budget

import (
	"testing"
	"time"
)

// loadSample summarizes one second of client requests.
type loadSample struct {
	p99Ms         float64
	requests      int
	repairWasIdle bool
}

func repeat(times int, o loadSample) (all []loadSample) {
	for range times {
		all = append(all, o)
	}
	return all
}

// TestThrottle checks the repair rate after a series of client latency samples. The maximum rate is
// 256, the initial rate is 16, and the minimum rate is 1.
func TestThrottle(t *testing.T) {
	normal := loadSample{10, minIdleRequests, true}
	concat := func(parts ...[]loadSample) (all []loadSample) {
		for _, p := range parts {
			all = append(all, p...)
		}
		return all
	}
	seq := func(o ...loadSample) []loadSample { return o }
	for name, test := range map[string]struct {
		slowdown float64
		seen     []loadSample
		want     float64
	}{
		"no samples":       {want: 256},
		"no clients":       {seen: repeat(9, loadSample{0, 0, true}), want: 256},
		"repair idle":      {seen: seq(normal), want: 16},
		"normal latency":   {seen: seq(normal, loadSample{10, 100, false}), want: 20},
		"at the threshold": {seen: seq(normal, loadSample{15, 100, false}), want: 20},
		"slow":             {seen: seq(normal, loadSample{16, 100, false}), want: 8},
		"slow, and then not": {
			seen: seq(normal, loadSample{16, 100, false}, loadSample{14, 100, false}), want: 10,
		},
		"slow, then no clients": {
			seen: seq(normal, loadSample{21, 100, false}, loadSample{0, 0, false}), want: 256,
		},
		"slow, and then nothing to repair": {seen: seq(normal, loadSample{21, 100, false}, normal), want: 16},
		"slow, and nothing to repair":      {seen: seq(normal, loadSample{21, 100, true}), want: 16},
		"clients come back": {
			seen: seq(normal, loadSample{0, 0, false}, loadSample{10, 100, false}), want: 16,
		},
		"clients come back slow": {
			seen: seq(normal, loadSample{0, 0, false}, loadSample{21, 100, false}), want: 16,
		},
		"normal for long": {
			seen: concat(seq(normal), repeat(99, loadSample{10, 100, false})), want: 256,
		},
		"slow for long": {
			seen: concat(seq(normal), repeat(99, loadSample{21, 100, false})), want: 1,
		},
		"too few requests": {seen: seq(normal, loadSample{900, 19, false}), want: 256},
		"no baseline yet":  {seen: seq(loadSample{900, 100, false}), want: 16},
		"a smaller bound":  {slowdown: 1.5, seen: seq(normal, loadSample{13, 100, false}), want: 8},
		"no bound":         {slowdown: -1, seen: seq(normal, loadSample{900, 100, false}), want: 256},
		"below one millisecond": {
			seen: seq(loadSample{0.4, 100, true}, loadSample{0.99, 100, false}), want: 20,
		},
		"one spike is not the baseline": {
			seen: concat(repeat(10, normal), seq(loadSample{100, 100, true}, loadSample{40, 100, false})), want: 8,
		},
		"slow idle period raises baseline": {
			seen: concat(repeat(10, normal), repeat(20, loadSample{100, 100, true}), seq(loadSample{100, 100, false})),
			want: 20,
		},
		"baseline rises gradually": {
			seen: concat(repeat(10, normal), repeat(3, loadSample{100, 100, true}), seq(loadSample{100, 100, false})),
			want: 8,
		},
		"slow during repair keeps baseline": {
			seen: concat(repeat(10, normal), repeat(99, loadSample{100, 100, false})), want: 1,
		},
		"fast idle period lowers baseline": {
			seen: concat(repeat(10, loadSample{100, 100, true}), repeat(20, normal), seq(loadSample{45, 100, false})),
			want: 8,
		},
		"fast during repair keeps baseline": {
			seen: concat(repeat(10, loadSample{100, 100, true}), repeat(40, loadSample{10, 100, false}),
				seq(loadSample{150, 100, false})),
			want: 256,
		},
		"never idle: first samples count": {
			seen: concat(repeat(2, loadSample{10, 100, false}), seq(loadSample{21, 100, false})), want: 10,
		},
		"never idle: later samples do not": {
			seen: concat(repeat(2, loadSample{10, 100, false}), repeat(40, loadSample{14, 100, false})), want: 256,
		},
		"a baseline of few requests is corrected": {
			seen: concat(seq(loadSample{2, 50, true}), repeat(40, loadSample{10, 100, false})), want: 256,
		},
		"first idle sample sets baseline": {
			seen: seq(loadSample{90, 100, false}, loadSample{90, 100, false}, normal, loadSample{21, 100, false}),
			want: 8,
		},
		"empty samples keep baseline": {
			seen: concat(repeat(3, normal), repeat(50, loadSample{0, 0, true}),
				seq(normal, loadSample{21, 100, false})),
			want: 8,
		},
	} {
		slowdown := 2.0 // the default
		if test.slowdown != 0 {
			slowdown = max(test.slowdown, 0)
		}
		th := throttle{maxRate: 256, rate: 256, maxSlowdown: slowdown}
		for _, o := range test.seen {
			p99 := time.Duration(o.p99Ms * float64(time.Millisecond))
			th.observe(latencySample{p99: p99, secondSlowest: p99, requests: o.requests, repairIdle: o.repairWasIdle})
		}
		if th.rate != test.want {
			t.Errorf("%s: %v, want %v; baseline %v", name, th.rate, test.want, th.baselineP99)
		}
	}
}

// High client latency on a peer throttles repair just as local latency does, whether or not this
// node has clients.
func TestThrottleOnPeerLatency(t *testing.T) {
	th := throttle{maxRate: 256, rate: 256, maxSlowdown: 2}
	for _, want := range []float64{128, 64} {
		if th.observe(latencySample{peerClientsSlow: true}); th.rate != want {
			t.Errorf("%v, want %v", th.rate, want)
		}
	}
	if th.observe(latencySample{}); th.rate != 256 {
		t.Errorf("%v", th.rate)
	}
	th.observe(latencySample{p99: 10 * time.Millisecond, requests: minIdleRequests, repairIdle: true})
	th.observe(latencySample{p99: 10 * time.Millisecond, requests: 100, peerClientsSlow: true})
	if th.rate != 8 {
		t.Errorf("%v", th.rate)
	}
	for ms, want := range map[int]bool{15: false, 16: true} {
		after := th
		sample := latencySample{p99: time.Second, secondSlowest: time.Duration(ms) * time.Millisecond, requests: 20}
		if got := after.observe(sample); got != want {
			t.Errorf("%d ms is slow: %v", ms, got)
		}
	}
	if th.observe(latencySample{p99: time.Second, secondSlowest: time.Second, requests: 19}) {
		t.Error("a sample with too few requests counted as slow")
	}
}
