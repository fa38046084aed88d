package budget

import (
	"testing"
	"time"
)

// Requests without a latency make repair and streaming start slowly, but cannot hold them back.
func TestUntimedTraffic(t *testing.T) {
	now := time.Unix(1, 0)
	b := New(Settings{
		RepairRate: 16 << 20, StreamRate: 8 << 20, StreamFloor: 1 << 20, MaxSlowdown: 2, Now: func() time.Time { return now },
	})
	for _, step := range []struct {
		seconds, items, bytes int
		active                bool
		rate                  [2]float64 // of repair and streaming
	}{
		{maxSampleTicks, 1, 100, false, [2]float64{16 << 20, 8 << 20}},
		{1, 1, 1 << 20, true, [2]float64{1 << 20, 1 << 20}},
		{20, 100, 0, true, [2]float64{16 << 20, 8 << 20}},
	} {
		for range step.seconds {
			now = now.Add(tickInterval)
			b.ObserveTraffic(step.items, step.bytes)
			b.tick()
			b.Stream.UpdateRates()
			b.Stream.ObserveSourceLoad(Load{})
		}
		if got := b.ClientLoad(); got != (Load{Active: step.active}) {
			t.Errorf("%+v: the load is %+v", step, got)
		}
		if got := [2]float64{b.RepairRate(), float64(b.Stream.byteLimiter.Limit())}; got != step.rate {
			t.Errorf("%+v: the rates are %v", step, got)
		}
	}
	if b.throttle.idleRequests > 0 || b.throttle.baselineP99 != 0 {
		t.Errorf("the throttle has a baseline: %+v", b.throttle)
	}
}
