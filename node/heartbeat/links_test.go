package heartbeat

import (
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

func TestLinkOutliers(t *testing.T) {
	const ms = time.Millisecond
	type pings func(i int) time.Duration
	steady := func(d time.Duration) pings { return func(int) time.Duration { return d } }
	everyFourth := func(d time.Duration) pings {
		return func(i int) time.Duration { return []time.Duration{ms, ms, ms, d}[i%4] }
	}
	outage := func(i int) time.Duration {
		if i > 20 && i < 50 {
			return failedPing
		}
		return ms
	}
	for name, test := range map[string]struct {
		others, peer pings
		datacenter   string
		lossy, slow  bool
	}{
		"healthy":             {others: steady(ms), peer: steady(20 * ms)},
		"slow":                {others: steady(ms), peer: steady(300 * ms), slow: true},
		"distant datacenter":  {others: steady(ms), peer: steady(300 * ms), datacenter: "us"},
		"retransmissions":     {others: steady(ms), peer: everyFourth(210 * ms), lossy: true},
		"failures":            {others: steady(ms), peer: everyFourth(failedPing), datacenter: "us", lossy: true},
		"healed outage":       {others: steady(ms), peer: outage},
		"overloaded observer": {others: everyFourth(500 * ms), peer: everyFourth(failedPing)},
	} {
		var links []measuredLink
		for id, ping := range []pings{test.peer, test.others, test.others} {
			var h linkHistory
			now := time.Unix(1000, 0)
			for i := range 60 {
				now = now.Add(2 * time.Second)
				h.record(now, ping(i), 1)
			}
			q, complete := h.measure(now)
			if !complete {
				t.Fatalf("%s: link %d has no statistics", name, id)
			}
			links = append(links, measuredLink{peer: ring.NodeID{byte(id)}, LinkQuality: q})
		}
		links[0].datacenter = test.datacenter
		got := outliers(links, "")
		q := got[links[0].peer]
		delete(got, links[0].peer)
		if q.Loss > 0 != test.lossy || q.RoundTrip > 0 != test.slow || len(got) > 0 {
			t.Errorf("%s: got %+v, and for the other links %v", name, q, got)
		}
	}
}

func TestLinkHistoryNeedsAFullWindow(t *testing.T) {
	var h linkHistory
	now := time.Unix(1000, 0)
	ping := func(gap time.Duration, process uint64, count int) (complete bool) {
		for range count {
			now = now.Add(gap)
			h.record(now, time.Millisecond, process)
		}
		_, complete = h.measure(now)
		return complete
	}
	if ping(time.Millisecond, 1, 100) {
		t.Error("a burst has filled the window")
	}
	if !ping(time.Second, 1, linkWindow) {
		t.Error("periodic pings have not filled the window")
	}
	if ping(time.Second, 2, 1) {
		t.Error("the window has survived a restart of the peer")
	}
}
