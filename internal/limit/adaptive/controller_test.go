package adaptive

import (
	"slices"
	"testing"
	"time"
)

// server models a server whose capacity is shared by all requests in flight. It has a minimum
// latency and a maximum throughput.
type server struct {
	minLatency time.Duration
	perSecond  float64
}

func (s server) latencyAt(inFlight int) time.Duration {
	return max(s.minLatency, time.Duration(float64(inFlight)/s.perSecond*float64(time.Second)))
}

// run offers perSecond requests per second for duration d, in steps of one millisecond. It returns
// the throughput and the maximum latency during the second half.
func run(c *Controller, now *time.Time, s server, perSecond float64, d time.Duration) (done float64, longest time.Duration) {
	type request struct {
		begun, ends time.Time
		place       int
	}
	var running []request
	begun, owed, n := *now, 0.0, 0
	for now.Sub(begun) < d || len(running) > 0 {
		running = slices.DeleteFunc(running, func(r request) bool {
			if r.ends.After(*now) {
				return false
			}
			if now.Sub(begun) > d/2 && now.Sub(begun) < d {
				n++
				longest = max(longest, r.ends.Sub(r.begun))
			}
			c.Release(*now, now.Sub(r.begun), r.place, Done)
			return true
		})
		if now.Sub(begun) < d {
			owed += perSecond / 1000
		}
		for ; owed >= 1; owed-- {
			if now.Sub(begun) >= d {
				continue
			}
			if place := c.TryAcquire(*now); place > 0 {
				running = append(running, request{*now, now.Add(s.latencyAt(place)), place})
			}
		}
		*now = now.Add(time.Millisecond)
	}
	return float64(n) / (d / 2).Seconds(), longest
}

const testMinLimit, testInitialLimit = 16, 256

func newTestController() (*Controller, *time.Time) {
	now := time.Unix(1000, 0)
	return NewController(Options{Min: testMinLimit, Initial: testInitialLimit, Max: 2048}, now), &now
}

func TestLimitPreservesThroughputAndLatency(t *testing.T) {
	for _, test := range []struct {
		name string
		s    server
	}{
		{"small", server{5 * time.Millisecond, 400}},
		{"medium", server{2 * time.Millisecond, 5000}},
		{"high latency", server{200 * time.Millisecond, 2000}},
	} {
		c, now := newTestController()
		run(c, now, test.s, 20, 20*time.Second) // establish the baseline latency
		done, longest := run(c, now, test.s, 4*test.s.perSecond, 10*time.Second)
		// The model fixes a request's latency when it starts, so throughput can exceed the server's
		// capacity.
		if done < 0.8*test.s.perSecond {
			t.Errorf("%s: %.0f a second, want 80 %% of %.0f", test.name, done, test.s.perSecond)
		}
		if most := 2 * max(targetLatency, baselineFactor*test.s.minLatency); longest > most {
			t.Errorf("%s: a request took %v, want %v at most", test.name, longest, most)
		}
		if c.InFlight() != 0 {
			t.Errorf("%s: %d in flight at the end", test.name, c.InFlight())
		}
	}
}

func TestLimitGrowsWithDemand(t *testing.T) {
	c, now := newTestController()
	fast := server{10 * time.Millisecond, 200_000}
	if run(c, now, fast, 1000, 5*time.Second); c.Limit() != testInitialLimit {
		t.Errorf("the limit is %d although it was never reached", c.Limit())
	}
	if done, _ := run(c, now, fast, 50_000, 6*time.Second); done < 49_000 || c.Limit() < 500 || c.Limit() > 2048 {
		t.Errorf("%.0f a second at a limit of %d", done, c.Limit())
	}
}

func TestLimitRecovers(t *testing.T) {
	c, now := newTestController()
	if run(c, now, server{5 * time.Millisecond, 300}, 3000, 20*time.Second); c.Limit() > testInitialLimit/2 {
		t.Fatalf("the limit of a slow machine is %d", c.Limit())
	}
	run(c, now, server{5 * time.Millisecond, 50_000}, 100, 10*time.Second)
	if c.Limit() < testInitialLimit {
		t.Errorf("the limit is %d 10 s after the machine was slow", c.Limit())
	}
}

func TestFastFailuresAreIgnored(t *testing.T) {
	c, now := newTestController()
	for range 100 {
		place := c.TryAcquire(*now)
		*now = now.Add(10 * time.Millisecond)
		c.Release(*now, 10*time.Millisecond, place, Failed)
	}
	if c.baseline != 0 || c.Limit() != testInitialLimit {
		t.Errorf("baseline %v, limit %d after only fast failures", c.baseline, c.Limit())
	}
}

func TestShedWorkCountsAsSlow(t *testing.T) {
	c, now := newTestController()
	for range 100 {
		place := c.TryAcquire(*now)
		*now = now.Add(10 * time.Millisecond)
		c.Release(*now, time.Millisecond, place, Shed)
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
		var places []int
		for {
			place := c.TryAcquire(*now)
			if place == 0 {
				break
			}
			places = append(places, place)
		}
		*now = now.Add(permitTTL)
		for _, place := range places {
			c.Release(*now, permitTTL, place, Expired)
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
		place := c.TryAcquire(*now)
		*now = now.Add(2 * time.Second)
		c.Release(*now, 400*time.Millisecond, place, Done)
	}
	if c.Limit() != testInitialLimit {
		t.Errorf("the limit is %d after isolated slow requests", c.Limit())
	}
}

// The latency of a temporary slowdown must not serve as the baseline during a later overload.
func TestBaselineRecoversFromSlowStart(t *testing.T) {
	c, now := newTestController()
	run(c, now, server{5 * time.Millisecond, 1000}, 100, 5*time.Second)
	run(c, now, server{450 * time.Millisecond, 1000}, 100, 5*time.Second)
	_, longest := run(c, now, server{5 * time.Millisecond, 1000}, 4000, 20*time.Second)
	if most := 4 * targetLatency; longest > most {
		t.Errorf("a request took %v, want %v at most", longest, most)
	}
}

// Fast-path requests count as healthy, but must not lower the baseline, which would make other
// requests look slow.
func TestFastPathDoesNotSetBaseline(t *testing.T) {
	c, now := newTestController()
	const far = 250 * time.Millisecond // latency of other requests without queueing
	for range 100 {
		for range 20 {
			place := c.TryAcquire(*now)
			c.Release(*now, time.Microsecond, place, DoneFastPath)
		}
		place := c.TryAcquire(*now)
		*now = now.Add(far)
		c.Release(*now, far, place, Done)
	}
	if c.baseline != far {
		t.Errorf("baseline = %v, want %v", c.baseline, far)
	}
	if c.Limit() < testInitialLimit {
		t.Errorf("the limit has fallen to %d", c.Limit())
	}
}
