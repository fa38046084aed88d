package budget

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// After each interval, slow start doubles the rate if few latency samples were slow, and halves it if
// most were. The rate stays between the floor and the ceiling, so every halving has an effect.
func TestSlowStartAdjustsRate(t *testing.T) {
	now := time.Unix(0, 0)
	g := slowStart{floor: 10, ceiling: 50}
	g.restart(now)
	for i, step := range []struct {
		samples, slow int
		wantRate      int64
		wantLimit     Limit
	}{
		{0, 0, 10, LimitSlowStart}, {90, 30, 20, LimitSlowStart}, {90, 45, 20, LimitClientLatency},
		{90, 0, 40, LimitSlowStart}, {90, 0, 50, LimitRate}, {90, 0, 50, LimitRate}, {90, 0, 50, LimitRate},
		{90, 46, 25, LimitClientLatency}, {90, 46, 12, LimitClientLatency}, {90, 46, 10, LimitFloor},
		{90, 90, 10, LimitFloor}, {90, 30, 20, LimitSlowStart},
	} {
		for i := range step.samples {
			g.observe(Load{Active: true, Timed: true, Slow: i < step.slow})
			g.observe(Load{Active: true}) // a replica has no vote
		}
		before := g
		if g.maybeAdjust(now.Add(rampInterval - 1)); g != before {
			t.Fatalf("%d: the rate changed before the interval ended", i)
		}
		now = now.Add(rampInterval)
		if g.maybeAdjust(now); g.rate != step.wantRate || g.limit() != step.wantLimit {
			t.Errorf("%d: rate %d (%s), want %d (%s)", i, g.rate, g.limit(), step.wantRate, step.wantLimit)
		}
	}
}

const testStreamRate, testStreamFloor = 48 << 20, 6 << 20

func newTestStreamLimiter() *StreamLimiter {
	return New(Settings{StreamRate: testStreamRate, StreamFloor: testStreamFloor, Now: time.Now}).Stream
}

// streamLoad describes the pages of a simulated stream.
type streamLoad struct {
	readers, pageBytes int
	fetch, store       time.Duration
	clients, slow      bool // as the source reports them
}

// run streams for the given time. It returns the average rate, and the pace reported at the end.
func (l streamLoad) run(p *StreamLimiter, d time.Duration) (bytesPerSecond float64, pace Pace) {
	ctx, cancel := context.WithCancel(context.Background())
	var readers sync.WaitGroup
	defer readers.Wait()
	defer cancel()
	var total atomic.Int64
	for range l.readers {
		readers.Go(func() {
			defer p.TrackWork()()
			for p.WaitForRequest(ctx, PageRequestCost) == nil {
				done := p.TrackFetch()
				time.Sleep(l.fetch)
				done()
				p.ObserveSourceLoad(Load{Active: l.clients, Timed: l.clients, Slow: l.slow})
				if p.WaitBytes(ctx, l.pageBytes) == nil {
					total.Add(int64(l.pageBytes))
				}
				time.Sleep(l.store)
			}
		})
	}
	time.Sleep(d)
	return float64(total.Load()) / d.Seconds(), p.Pace()
}

func isNear(got, want float64) bool { return got > 0.9*want && got < 1.1*want }

func TestStreamPace(t *testing.T) {
	const page, ms = 256 << 10, time.Millisecond
	for name, c := range map[string]struct {
		load      streamLoad
		wantRate  float64
		wantLimit Limit
	}{
		"no clients":   {streamLoad{9, page, ms, ms, false, false}, testStreamRate, LimitRate},
		"fast clients": {streamLoad{9, page, ms, ms, true, false}, testStreamRate, LimitRate},
		"slow clients": {streamLoad{9, page, ms, ms, true, true}, testStreamFloor, LimitFloor},
		"one reader":   {streamLoad{1, page, 25 * ms, 5 * ms, true, true}, testStreamFloor, LimitFloor},
		"small items":  {streamLoad{9, 512 * 70, ms, ms, true, true}, testStreamFloor, LimitFloor},
		"sparse pages": {streamLoad{9, PageRequestCost / 8, ms, ms, true, true}, testStreamFloor / 8, LimitRequests},
		"thin link":    {streamLoad{8, page, 500 * ms, ms, true, true}, 16 * page, LimitSource},
		"slow disk":    {streamLoad{8, page, ms, 500 * ms, true, true}, 16 * page, LimitLocal},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := newTestStreamLimiter()
				c.load.run(p, 40*time.Second)
				rate, pace := c.load.run(p, 10*time.Second)
				if !isNear(rate, c.wantRate) || !isNear(float64(pace.BytesPerSecond), rate) || pace.Limit != c.wantLimit {
					t.Errorf("%.0f bytes/s, reported as %+v; want %.0f bytes/s (%s)", rate, pace, c.wantRate, c.wantLimit)
				}
				time.Sleep(stalledAfter)
				if pace := p.Pace(); pace != (Pace{Limit: LimitStalled}) || pace.TimeFor(1) != 0 {
					t.Errorf("without readers: %+v", pace)
				}
			})
		})
	}
}

// A stream that starts right after another one inherits its rate. A later one starts at the floor, and
// its reported rate does not include the pause.
func TestResumedStreamKeepsRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, load := newTestStreamLimiter(), streamLoad{readers: 1, pageBytes: 256 << 10, clients: true}
		load.run(p, 4*rampInterval)
		time.Sleep(restartAfter / 2)
		if rate, _ := load.run(p, 2*time.Second); !isNear(rate, testStreamRate) {
			t.Errorf("after a short pause: %.0f bytes/s, want the maximum", rate)
		}
		time.Sleep(restartAfter)
		rate, pace := load.run(p, 2*time.Second)
		if !isNear(rate, testStreamFloor) || !isNear(float64(pace.BytesPerSecond), rate) || pace.Limit != LimitSlowStart {
			t.Errorf("after a long pause: %.0f bytes/s, reported as %+v; want the floor", rate, pace)
		}
	})
}

// Waiting for the limiter is no pause. Otherwise a rebuild would never leave a floor at which a page takes
// longer than restartAfter.
func TestRateRisesFromLowFloor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const page, ceiling = 256 << 10, 1 << 20
		p := New(Settings{StreamRate: ceiling, StreamFloor: 8 << 10, Now: time.Now}).Stream
		load := streamLoad{readers: 1, pageBytes: page, clients: true}
		load.run(p, 3*time.Minute)
		if rate, pace := load.run(p, 10*time.Second); !isNear(rate, ceiling) {
			t.Errorf("%.0f bytes/s, reported as %+v; want the maximum", rate, pace)
		}
	})
}

// The sources count as idle only once they say so. At a low rate, their replies are seconds apart.
func TestSourceLoadExpiresOnlyWithReplies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTestStreamLimiter()
		expect := func(when string, idle bool) {
			t.Helper()
			if p.UpdateRates(); p.ClientsIdle() != idle {
				t.Errorf("%s: idle is %t", when, !idle)
			}
		}
		expect("before the first reply", false)
		p.ObserveSourceLoad(Load{})
		expect("without clients", true)
		p.ObserveSourceLoad(Load{Active: true})
		p.ObserveSourceLoad(Load{})
		expect("one source has clients", false)
		time.Sleep(sourceLoadReportTTL)
		expect("without further replies", false)
		p.ObserveSourceLoad(Load{})
		expect("the clients have gone", true)
	})
}

// A scan yields three quarters of the time, unless that would slow it below the floor.
func TestScanKeepsFloor(t *testing.T) {
	const ms = time.Millisecond
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			rate       int64
			took, want time.Duration
		}{{10 << 20, 10 * ms, 30 * ms}, {10 << 20, 100 * ms, 150 * ms}, {10 << 20, 300 * ms, 0}, {0, 10 * ms, 0}} {
			p := New(Settings{StreamRate: c.rate, StreamFloor: 4 << 20, Now: time.Now}).Stream
			began := time.Now()
			if err := p.PauseAfterScan(t.Context(), 1<<20, c.took); err != nil || time.Since(began) != c.want {
				t.Errorf("%+v: paused for %v, error %v", c, time.Since(began), err)
			}
		}
	})
}
