package budget

import (
	"testing"
	"time"
)

// observed summarizes one second of client requests.
type observed struct {
	ms            float64
	requests      int
	repairWasIdle bool
}

func repeat(times int, o observed) (all []observed) {
	for range times {
		all = append(all, o)
	}
	return all
}

// TestThrottle checks the repair rate after a series of client latency samples. The maximum rate is
// 256, the initial rate is 16, and the minimum rate is 1.
func TestThrottle(t *testing.T) {
	usual := observed{10, 100, true}
	after := func(parts ...[]observed) (all []observed) {
		for _, p := range parts {
			all = append(all, p...)
		}
		return all
	}
	one := func(o ...observed) []observed { return o }
	for name, test := range map[string]struct {
		slowdown float64
		seen     []observed
		want     float64
	}{
		"no samples":                        {want: 256},
		"no clients":                        {seen: repeat(9, observed{0, 0, true}), want: 256},
		"repair idle":                       {seen: one(usual), want: 16},
		"normal latency":                    {seen: one(usual, observed{10, 100, false}), want: 20},
		"at the threshold":                  {seen: one(usual, observed{15, 100, false}), want: 20},
		"slow":                              {seen: one(usual, observed{16, 100, false}), want: 8},
		"slow, and then not":                {seen: one(usual, observed{16, 100, false}, observed{14, 100, false}), want: 10},
		"slow, then no clients":             {seen: one(usual, observed{21, 100, false}, observed{0, 0, false}), want: 256},
		"slow, and then nothing to repair":  {seen: one(usual, observed{21, 100, false}, usual), want: 16},
		"slow, and nothing to repair":       {seen: one(usual, observed{21, 100, true}), want: 16},
		"clients come back":                 {seen: one(usual, observed{0, 0, false}, observed{10, 100, false}), want: 16},
		"clients come back slow":            {seen: one(usual, observed{0, 0, false}, observed{21, 100, false}), want: 16},
		"normal for long":                   {seen: after(one(usual), repeat(99, observed{10, 100, false})), want: 256},
		"slow for long":                     {seen: after(one(usual), repeat(99, observed{21, 100, false})), want: 1},
		"too few requests":                  {seen: one(usual, observed{900, 19, false}), want: 256},
		"no baseline yet":                   {seen: one(observed{900, 100, false}), want: 16},
		"a smaller bound":                   {slowdown: 1.5, seen: one(usual, observed{13, 100, false}), want: 8},
		"no bound":                          {slowdown: -1, seen: one(usual, observed{900, 100, false}), want: 256},
		"below one millisecond":             {seen: one(observed{0.4, 100, true}, observed{0.99, 100, false}), want: 20},
		"one spike is not the baseline":     {seen: after(repeat(10, usual), one(observed{100, 100, true}, observed{40, 100, false})), want: 8},
		"slow idle period raises baseline":  {seen: after(repeat(10, usual), repeat(20, observed{100, 100, true}), one(observed{100, 100, false})), want: 20},
		"baseline rises gradually":          {seen: after(repeat(10, usual), repeat(3, observed{100, 100, true}), one(observed{100, 100, false})), want: 8},
		"slow during repair keeps baseline": {seen: after(repeat(10, usual), repeat(99, observed{100, 100, false})), want: 1},
		"fast idle period lowers baseline":  {seen: after(repeat(10, observed{100, 100, true}), repeat(20, usual), one(observed{45, 100, false})), want: 8},
		"fast during repair keeps baseline": {seen: after(repeat(10, observed{100, 100, true}), repeat(40, observed{10, 100, false}), one(observed{150, 100, false})), want: 256},
		"never idle: first samples count":   {seen: after(repeat(2, observed{10, 100, false}), one(observed{21, 100, false})), want: 10},
		"never idle: later samples do not":  {seen: after(repeat(2, observed{10, 100, false}), repeat(40, observed{14, 100, false})), want: 256},
		"first idle sample sets baseline":   {seen: one(observed{90, 100, false}, observed{90, 100, false}, usual, observed{21, 100, false}), want: 8},
		"empty samples keep baseline":       {seen: after(repeat(3, usual), repeat(50, observed{0, 0, true}), one(usual, observed{21, 100, false})), want: 8},
	} {
		slowdown := 2.0 // the default
		if test.slowdown != 0 {
			slowdown = max(test.slowdown, 0)
		}
		th := throttle{maxRate: 256, rate: 256, maxSlowdown: slowdown}
		for _, o := range test.seen {
			th.observe(sample{p99: time.Duration(o.ms * float64(time.Millisecond)), requests: o.requests, repairIdle: o.repairWasIdle})
		}
		if th.rate != test.want {
			t.Errorf("%s: %v, want %v; baseline %v", name, th.rate, test.want, th.baseline)
		}
	}
}

// High client latency on a peer throttles repair just as local latency does, whether or not this
// node has clients.
func TestThrottleOnPeerLatency(t *testing.T) {
	th := throttle{maxRate: 256, rate: 256, maxSlowdown: 2}
	for _, want := range []float64{128, 64} {
		if th.observe(sample{peerClientsSlow: true}); th.rate != want {
			t.Errorf("%v, want %v", th.rate, want)
		}
	}
	if th.observe(sample{}); th.rate != 256 {
		t.Errorf("%v", th.rate)
	}
	th.observe(sample{p99: 10 * time.Millisecond, requests: 100, repairIdle: true})
	th.observe(sample{p99: 10 * time.Millisecond, requests: 100, peerClientsSlow: true})
	if th.rate != 8 {
		t.Errorf("%v", th.rate)
	}
	for ms, want := range map[int]bool{15: false, 16: true} {
		after := th
		if got := after.observe(sample{p99: time.Duration(ms) * time.Millisecond, requests: 20}); got != want {
			t.Errorf("%d ms is slow: %v", ms, got)
		}
	}
	if th.observe(sample{p99: time.Second, requests: 19}) {
		t.Error("a sample with too few requests counted as slow")
	}
}
