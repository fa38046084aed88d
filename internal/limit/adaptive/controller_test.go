package adaptive

import (
	"slices"
	"testing"
	"time"
)

// serverModel models a server whose capacity is shared by all requests in flight. It has a minimum
// latency and a maximum throughput.
type serverModel struct {
	minLatency   time.Duration
	maxPerSecond float64
}

func (s serverModel) latencyAt(inFlight int) time.Duration {
	return max(s.minLatency, time.Duration(float64(inFlight)/s.maxPerSecond*float64(time.Second)))
}

// simulateLoad offers perSecond requests per second for duration d, in steps of one millisecond. It
// returns the throughput and the maximum latency during the second half.
func simulateLoad(
	c *Controller, now *time.Time, s serverModel, perSecond float64, d time.Duration,
) (throughput float64, maxLatency time.Duration) {
	type request struct {
		begun, ends time.Time
		position    int
	}
	var running []request
	begun, requestsDue, n := *now, 0.0, 0
	for now.Sub(begun) < d || len(running) > 0 {
		running = slices.DeleteFunc(running, func(r request) bool {
			if r.ends.After(*now) {
				return false
			}
			if now.Sub(begun) > d/2 && now.Sub(begun) < d {
				n++
				maxLatency = max(maxLatency, r.ends.Sub(r.begun))
			}
			c.Release(*now, now.Sub(r.begun), r.position, Done)
			return true
		})
		if now.Sub(begun) < d {
			requestsDue += perSecond / 1000
		}
		for ; requestsDue >= 1; requestsDue-- {
			if now.Sub(begun) >= d {
				continue
			}
			if position := c.TryAcquire(*now); position > 0 {
				running = append(running, request{*now, now.Add(s.latencyAt(position)), position})
			}
		}
		*now = now.Add(time.Millisecond)
	}
	return float64(n) / (d / 2).Seconds(), maxLatency
}

const testMinLimit, testInitialLimit = 16, 256

func newTestController() (*Controller, *time.Time) {
	now := time.Unix(1000, 0)
	return NewController(Options{Min: testMinLimit, Initial: testInitialLimit, Max: 2048}, now), &now
}

func TestLimitPreservesThroughputAndLatency(t *testing.T) {
	for _, test := range []struct {
		name string
		s    serverModel
	}{
		{"small", serverModel{5 * time.Millisecond, 400}},
		{"medium", serverModel{2 * time.Millisecond, 5000}},
		{"high latency", serverModel{200 * time.Millisecond, 2000}},
	} {
		c, now := newTestController()
		simulateLoad(c, now, test.s, 20, 20*time.Second) // establish the baseline latency
		throughput, maxLatency := simulateLoad(c, now, test.s, 4*test.s.maxPerSecond, 10*time.Second)
		// The model fixes a request's latency when it starts, so throughput can exceed the server's
		// capacity.
		if throughput < 0.8*test.s.maxPerSecond {
			t.Errorf("%s: %.0f a second, want 80 %% of %.0f", test.name, throughput, test.s.maxPerSecond)
		}
		if bound := 2 * max(targetLatency, slowLatencyFactor*test.s.minLatency); maxLatency > bound {
			t.Errorf("%s: a request took %v, want %v at most", test.name, maxLatency, bound)
		}
		if c.InFlight() != 0 {
			t.Errorf("%s: %d in flight at the end", test.name, c.InFlight())
		}
	}
}

// A burst leaves no moment of low demand in which to measure a long round trip.
func TestBurstOnDistantServer(t *testing.T) {
	for name, earlier := range map[string]time.Duration{"new client": 0, "longer route": 5 * time.Second} {
		now := time.Unix(1000, 0)
		c := NewController(Options{Min: 2, Initial: 16, Max: 2048, IsRemote: true}, now)
		if earlier > 0 {
			simulateLoad(c, &now, serverModel{time.Millisecond, 2000}, 20, earlier)
		}
		if throughput, _ := simulateLoad(c, &now, serverModel{150 * time.Millisecond, 2000}, 4000, 30*time.Second); throughput < 1600 {
			t.Errorf("%s: %.0f a second at a limit of %d, want 80 %% of 2,000", name, throughput, c.Limit())
		}
	}
}

func TestSheddingKeepsRemoteLimitAtMin(t *testing.T) {
	now := time.Unix(1000, 0)
	c := NewController(Options{Min: 2, Initial: 2, Max: 2048, IsRemote: true}, now)
	for i := range 300 {
		position := c.TryAcquire(now)
		now = now.Add(150 * time.Millisecond)
		c.Release(now, 150*time.Millisecond, position, []Outcome{Shed, Done, Done}[i%3])
		c.hitLimit = true
	}
	if c.Limit() != 2 {
		t.Errorf("the limit is %d although the server sheds a third of the requests, want 2", c.Limit())
	}
}

func TestLimitGrowsWithDemand(t *testing.T) {
	c, now := newTestController()
	fast := serverModel{10 * time.Millisecond, 200_000}
	if simulateLoad(c, now, fast, 1000, 5*time.Second); c.Limit() != testInitialLimit {
		t.Errorf("the limit is %d although it was never reached", c.Limit())
	}
	if throughput, _ := simulateLoad(c, now, fast, 50_000, 6*time.Second); throughput < 49_000 ||
		c.Limit() < 500 || c.Limit() > 2048 {
		t.Errorf("%.0f a second at a limit of %d", throughput, c.Limit())
	}
}

func TestLimitRecovers(t *testing.T) {
	c, now := newTestController()
	if simulateLoad(c, now, serverModel{5 * time.Millisecond, 300},
		3000, 20*time.Second); c.Limit() > testInitialLimit/2 {
		t.Fatalf("the limit of a slow machine is %d", c.Limit())
	}
	simulateLoad(c, now, serverModel{5 * time.Millisecond, 50_000}, 100, 10*time.Second)
	if c.Limit() < testInitialLimit {
		t.Errorf("the limit is %d 10 s after the machine was slow", c.Limit())
	}
}

func TestFastFailuresAreIgnored(t *testing.T) {
	c, now := newTestController()
	for range 100 {
		position := c.TryAcquire(*now)
		*now = now.Add(10 * time.Millisecond)
		c.Release(*now, 10*time.Millisecond, position, Failed)
	}
	if c.baselineLatency != 0 || c.Limit() != testInitialLimit {
		t.Errorf("baseline %v, limit %d after only fast failures", c.baselineLatency, c.Limit())
	}
}

func TestShedWorkCountsAsSlow(t *testing.T) {
	c, now := newTestController()
	for range 100 {
		position := c.TryAcquire(*now)
		*now = now.Add(10 * time.Millisecond)
		c.Release(*now, time.Millisecond, position, Shed)
	}
	if c.Limit() != testMinLimit {
		t.Errorf("the limit is %d though all work was shed", c.Limit())
	}
}

// Hung requests already occupy permits. They must not also lower the limit for concurrent fast
// requests.
func TestHungRequestsDoNotThrottleFastOnes(t *testing.T) {
	now := new(time.Unix(1000, 0))
	c := NewController(Options{Min: 2, Initial: testInitialLimit, Max: 2048}, *now)
	for range 2000 {
		hanging, quick := c.TryAcquire(*now), c.TryAcquire(*now)
		*now = now.Add(5 * time.Millisecond)
		c.Release(*now, 5*time.Millisecond, quick, Done)
		c.Release(*now, permitTTL, hanging, Expired)
	}
	if c.Limit() < testInitialLimit {
		t.Errorf("the limit is %d although all completed requests were fast", c.Limit())
	}
}

// The limit decreases if it is saturated and every request expires.
func TestLimitDropsWhenAllRequestsExpire(t *testing.T) {
	c, now := newTestController()
	for range 30 {
		var positions []int
		for {
			position := c.TryAcquire(*now)
			if position == 0 {
				break
			}
			positions = append(positions, position)
		}
		*now = now.Add(permitTTL)
		for _, position := range positions {
			c.Release(*now, permitTTL, position, Expired)
		}
	}
	if c.Limit() != testMinLimit {
		t.Errorf("the limit is %d although all requests expired", c.Limit())
	}
}

// A few slow requests on an otherwise idle server must not lower the limit for the next burst.
func TestIsolatedSlowRequestsKeepLimit(t *testing.T) {
	c, now := newTestController()
	for range 20 {
		position := c.TryAcquire(*now)
		*now = now.Add(2 * time.Second)
		c.Release(*now, 400*time.Millisecond, position, Done)
	}
	if c.Limit() != testInitialLimit {
		t.Errorf("the limit is %d after isolated slow requests", c.Limit())
	}
}

// The latency of a temporary slowdown must not serve as the baseline during a later overload.
func TestBaselineRecoversFromSlowStart(t *testing.T) {
	c, now := newTestController()
	simulateLoad(c, now, serverModel{5 * time.Millisecond, 1000}, 100, 5*time.Second)
	simulateLoad(c, now, serverModel{450 * time.Millisecond, 1000}, 100, 5*time.Second)
	_, maxLatency := simulateLoad(c, now, serverModel{5 * time.Millisecond, 1000}, 4000, 20*time.Second)
	if bound := 4 * targetLatency; maxLatency > bound {
		t.Errorf("a request took %v, want %v at most", maxLatency, bound)
	}
}

// Fast-path requests count as healthy, but must not lower the baseline, which would make other
// requests look slow.
func TestFastPathDoesNotSetBaseline(t *testing.T) {
	c, now := newTestController()
	const far = 250 * time.Millisecond // latency of other requests without queueing
	for range 100 {
		for range 20 {
			position := c.TryAcquire(*now)
			c.Release(*now, time.Microsecond, position, DoneFastPath)
		}
		position := c.TryAcquire(*now)
		*now = now.Add(far)
		c.Release(*now, far, position, Done)
	}
	if c.baselineLatency != far {
		t.Errorf("baseline = %v, want %v", c.baselineLatency, far)
	}
	if c.Limit() < testInitialLimit {
		t.Errorf("the limit has fallen to %d", c.Limit())
	}
}
