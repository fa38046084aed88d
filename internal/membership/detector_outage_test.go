package membership

import (
	"testing"
	"time"
)

func TestSinceOutage(t *testing.T) {
	d, clock := newTestDetector()
	want := func(since time.Duration, when string) {
		t.Helper()
		if got := d.SinceOutage(); got != since {
			t.Errorf("%s: got %v, want %v", when, got, since)
		}
	}
	want(time.Second, "after the start")
	d.OnGossipAlive(nodeID(1))
	want(0, "when a peer appears")
	clock.advanceWithTicks(d, time.Minute)
	d.OnGossipAlive(nodeID(1))
	want(time.Minute, "while healthy")
	d.OnGossipDead(nodeID(1))
	want(time.Minute, "while a peer is down")
	clock.advance(time.Minute)
	want(0, "when a pause ends")
	d.Tick()
	clock.advanceWithTicks(d, time.Second)
	want(time.Second, "after a pause")
}
