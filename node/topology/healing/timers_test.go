package healing

import (
	"testing"
	"time"

	"github.com/starling-db/starling/ring"
)

func TestTimers(t *testing.T) {
	id := ring.NodeID{1}
	first, second := Liveness{Dead: true, Since: time.Unix(1, 0)}, Liveness{Dead: true, Since: time.Unix(2, 0)}
	var timers Timers
	for _, step := range []struct {
		name                  string
		elapsed               time.Duration
		state                 Liveness
		wantDead, wantSettled time.Duration
	}{
		{"alive", time.Second, Liveness{}, 0, time.Second},
		{"dies", time.Second, first, 0, 2 * time.Second},
		{"stays dead", time.Second, first, time.Second, 3 * time.Second},
		{"the observer was paused", time.Hour, first, 4 * time.Second, 6 * time.Second},
		{"gossip forgets it", time.Second, Liveness{Dead: true}, 5 * time.Second, 7 * time.Second},
		{"returned between two samples", time.Second, second, 0, 0},
		{"stays dead again", time.Second, second, time.Second, time.Second},
		{"returns", time.Second, Liveness{}, 0, 0},
	} {
		timers = timers.Advance(step.elapsed, map[ring.NodeID]Liveness{id: step.state})
		if dead := timers.DeadFor()[id]; dead != step.wantDead || timers.Settled() != step.wantSettled {
			t.Fatalf("%s: dead for %v and settled for %v, want %v and %v", step.name, dead, timers.Settled(), step.wantDead, step.wantSettled)
		}
	}
}
