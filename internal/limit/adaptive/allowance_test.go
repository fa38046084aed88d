package adaptive

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyLatencyBeyondAllowanceIsOverload(t *testing.T) {
	for latency, overload := range map[time.Duration]bool{650 * time.Millisecond: false, time.Second: true} {
		synctest.Test(t, func(t *testing.T) {
			l := NewLimiter(Options{Min: 2, Initial: 32, Max: 64}, time.Now)
			l.SetAllowance(600 * time.Millisecond)
			for range 5 {
				var permits []*Permit
				for p, err := l.TryAcquire(); err == nil; p, err = l.TryAcquire() {
					permits = append(permits, p)
				}
				time.Sleep(latency)
				for _, p := range permits {
					p.Release(DoneFastPath)
				}
			}
			if fell := l.Limit() < 32; fell != overload {
				t.Errorf("at a latency of %v, the limit went from 32 to %d", latency, l.Limit())
			}
		})
	}
}
