package transfer

import (
	"log/slog"
	"testing"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// A source that fails for many ranges causes one warning per interval.
func TestFailureLogLevel(t *testing.T) {
	now := time.Unix(1_800_000_000, 0)
	clock := causal.NewClock(func() time.Time { return now }, time.Second, 0)
	r := &streamRun{streamer: New(Options{Clock: clock}), lastWarnings: map[ring.NodeID]time.Time{}}
	for i, step := range []struct {
		wait   time.Duration
		source byte
		want   slog.Level
	}{
		{0, 1, slog.LevelWarn}, {time.Second, 1, slog.LevelDebug}, {0, 2, slog.LevelWarn},
		{failureWarnInterval, 1, slog.LevelWarn},
	} {
		now = now.Add(step.wait)
		if got := r.failureLogLevel(ring.NodeID{step.source}); got != step.want {
			t.Errorf("failure %d: got level %v, want %v", i, got, step.want)
		}
	}
}
