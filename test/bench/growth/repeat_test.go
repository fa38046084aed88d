package growth

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestSlowRequestsRepeatLess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for latency, want := range map[time.Duration]int{time.Millisecond: 100, time.Second / 4: 4, time.Minute: 1} {
			if runs, err := new(fixture).repeat(t.Context(), wait(latency), 100); err != nil || runs != want {
				t.Errorf("a request of %v ran %d times, %v; want %d", latency, runs, err, want)
			}
		}
	})
}
