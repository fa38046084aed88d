package budget

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// After each interval, slow start doubles the stream rate if few latency samples were slow, and
// halves it if most were.
func TestSlowStartAdjustsRate(t *testing.T) {
	now := time.Unix(0, 0)
	g := slowStart{intervalStart: now}
	for i, step := range []struct{ samples, slow, wantDoublings int }{
		{0, 0, 1}, {90, 30, 2}, {90, 45, 2}, {90, 46, 1}, {90, 46, 0}, {90, 46, 0}, {90, 30, 1},
	} {
		for i := range step.samples {
			g.observe(i < step.slow)
		}
		before := g
		if g.maybeAdjust(now.Add(rampInterval - 1)); g != before {
			t.Fatalf("%d: the rate changed before the interval ended", i)
		}
		now = now.Add(rampInterval)
		if g.maybeAdjust(now); g != (slowStart{doublings: step.wantDoublings, intervalStart: now}) {
			t.Errorf("%d: %+v, want %d doublings", i, g, step.wantDoublings)
		}
	}
	for range 100 {
		now = now.Add(time.Hour)
		g.maybeAdjust(now)
	}
	if g.doublings != maxDoublings {
		t.Errorf("final doublings = %d, want maxDoublings", g.doublings)
	}
}

// Streaming is throttled while a source node reports client load, and before the first reply from a
// source. A report expires after sourceLoadReportTTL.
func TestSourceLoadLimitsStreamRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxRate = 50 << 20
		p := New(Settings{StreamRate: maxRate, Now: time.Now}).Stream
		expect := func(when string, noClients bool, bytes, requests rate.Limit) {
			t.Helper()
			if err := p.WaitForRequest(t.Context(), 0, 0); err != nil {
				t.Error(err)
			}
			if p.ClientsIdle() != noClients || p.byteLimiter.Limit() != bytes || p.requestLimiter.Limit() != requests {
				t.Errorf("%s: NoClients = %t, %v bytes/s, %v requests/s",
					when, p.ClientsIdle(), p.byteLimiter.Limit(), p.requestLimiter.Limit())
			}
		}
		p.BeginSlowStart()
		expect("before the first answer", false, initialByteRate, initialRequestCostRate)
		p.ObserveSourceLoad(false, false)
		expect("without clients", true, maxRate, rate.Inf)
		p.ObserveSourceLoad(true, true)
		expect("a source has clients", false, initialByteRate, initialRequestCostRate)
		time.Sleep(sourceLoadReportTTL)
		expect("later", true, maxRate, rate.Inf)
		p.ObserveSourceLoad(true, false)
		time.Sleep(rampInterval)
		p.ObserveSourceLoad(true, false)
		expect("client latency is acceptable", false, 2*initialByteRate, 2*initialRequestCostRate)
		for range 9 {
			time.Sleep(rampInterval)
			p.ObserveSourceLoad(true, false)
		}
		expect("in the end", false, maxRate, initialRequestCostRate<<10)
	})
}

// A stream that starts right after another one inherits its rate. A later stream begins with slow
// start.
func TestResumedStreamKeepsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(Settings{StreamRate: 50 << 20, Now: time.Now}).Stream
		for _, c := range []struct {
			after         time.Duration
			wantDoublings int
		}{{0, 3}, {rampInterval - 1, 3}, {rampInterval, 0}} {
			p.ObserveSourceLoad(false, false)
			p.slowStart = slowStart{doublings: 3, intervalStart: time.Now()}
			time.Sleep(c.after)
			if p.BeginSlowStart(); p.slowStart.doublings != c.wantDoublings ||
				p.sourceReplied != (c.wantDoublings > 0) {
				t.Errorf("%v after another stream: %d doublings, want %d",
					c.after, p.slowStart.doublings, c.wantDoublings)
			}
		}
	})
}
