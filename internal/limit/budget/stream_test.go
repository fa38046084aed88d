package budget

import (
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/time/rate"
)

// After each interval, slow start doubles the stream rate if few latency samples were slow, and
// halves it if most were.
func TestRamp(t *testing.T) {
	now := time.Unix(0, 0)
	g := slowStart{intervalStart: now}
	for i, step := range []struct{ looks, slow, gear int }{
		{0, 0, 1}, {90, 30, 2}, {90, 45, 2}, {90, 46, 1}, {90, 46, 0}, {90, 46, 0}, {90, 30, 1},
	} {
		for i := range step.looks {
			g.observe(i < step.slow)
		}
		before := g
		if g.maybeAdjust(now.Add(rampInterval - 1)); g != before {
			t.Fatalf("%d: the rate changed before the interval ended", i)
		}
		now = now.Add(rampInterval)
		if g.maybeAdjust(now); g != (slowStart{doublings: step.gear, intervalStart: now}) {
			t.Errorf("%d: %+v, want %d doublings", i, g, step.gear)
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
		const most = 50 << 20
		p := New(Settings{StreamRate: most, Now: time.Now}).Stream
		expect := func(when string, alone bool, bytes, steps rate.Limit) {
			t.Helper()
			if err := p.WaitForRequest(t.Context(), 0, 0); err != nil {
				t.Error(err)
			}
			if p.NoClients() != alone || p.byteLimiter.Limit() != bytes || p.requestLimiter.Limit() != steps {
				t.Errorf("%s: NoClients = %t, %v bytes/s, %v requests/s",
					when, p.NoClients(), p.byteLimiter.Limit(), p.requestLimiter.Limit())
			}
		}
		p.Begin()
		expect("before the first answer", false, initialByteRate, initialRequestCostRate)
		p.ObserveSource(false, false)
		expect("without clients", true, most, rate.Inf)
		p.ObserveSource(true, true)
		expect("a source has clients", false, initialByteRate, initialRequestCostRate)
		time.Sleep(sourceLoadReportTTL)
		expect("later", true, most, rate.Inf)
		p.ObserveSource(true, false)
		time.Sleep(rampInterval)
		p.ObserveSource(true, false)
		expect("client latency is acceptable", false, 2*initialByteRate, 2*initialRequestCostRate)
		for range 9 {
			time.Sleep(rampInterval)
			p.ObserveSource(true, false)
		}
		expect("in the end", false, most, initialRequestCostRate<<10)
	})
}

// A stream that starts right after another one inherits its rate. A later stream begins with slow
// start.
func TestResumedStreamKeepsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := New(Settings{StreamRate: 50 << 20, Now: time.Now}).Stream
		for _, c := range []struct {
			after time.Duration
			gear  int
		}{{0, 3}, {rampInterval - 1, 3}, {rampInterval, 0}} {
			p.ObserveSource(false, false)
			p.slowStart = slowStart{doublings: 3, intervalStart: time.Now()}
			time.Sleep(c.after)
			if p.Begin(); p.slowStart.doublings != c.gear || p.sourceReplied != (c.gear > 0) {
				t.Errorf("%v after another stream: %d doublings, want %d", c.after, p.slowStart.doublings, c.gear)
			}
		}
	})
}
