package activity

import (
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
)

const (
	// maxIntervals is the maximum number of intervals (chart data points) in a Window. It bounds
	// the size of a reply.
	maxIntervals = 90
	// sampleRecordingDelay is how long after a sampling period ends that all nodes are expected to
	// have recorded their sample. It allows for clock skew and scheduling delays.
	sampleRecordingDelay = 2 * time.Second
)

// intervalLengths lists the interval lengths that a Window can use. The longest must be long enough
// to cover sampleRetention with at most maxIntervals intervals.
var intervalLengths = []time.Duration{sampleInterval, time.Minute, 5 * time.Minute, 20 * time.Minute}

// Window is a period divided into at most maxIntervals intervals of equal length. Each interval
// excludes its start and includes its end. The end of the window may cut the last interval short.
type Window struct{ startMs, endMs, stepMs int64 }

// NewWindow returns a window of about lengthMs milliseconds. The window ends at least sampleRecordingDelay
// before now, so that all nodes have recorded its last sample. Intervals start at multiples of
// their length, so that they stay the same from one call to the next.
func NewWindow(now time.Time, lengthMs int64) (Window, error) {
	if lengthMs < 0 || lengthMs > sampleRetention.Milliseconds() {
		return Window{}, fmt.Errorf("the range is %d ms, but must be between 0 and 24 hours", lengthMs)
	}
	w := Window{endMs: now.Add(-sampleRecordingDelay).Truncate(sampleInterval).UnixMilli()}
	for _, step := range intervalLengths {
		if w.stepMs = step.Milliseconds(); lengthMs <= maxIntervals*w.stepMs {
			break
		}
	}
	w.startMs = min((ceilDiv(w.endMs, w.stepMs)-ceilDiv(lengthMs, w.stepMs))*w.stepMs, w.endMs)
	return w, nil
}

// WindowFromProto validates the window in a peer's request.
func WindowFromProto(m *peerpb.ReadActivity) (Window, error) {
	w := Window{m.GetStartMs(), m.GetEndMs(), m.GetStepMs()}
	if w.stepMs <= 0 || w.stepMs > sampleRetention.Milliseconds() || w.startMs < 0 || w.endMs < w.startMs ||
		w.endMs-w.startMs > maxIntervals*w.stepMs {
		return Window{}, fmt.Errorf("the range from %d to %d ms in steps of %d ms must have 0 to %d intervals",
			w.startMs, w.endMs, w.stepMs, maxIntervals)
	}
	return w, nil
}

// Proto returns the peer request for w.
func (w Window) Proto() *peerpb.ReadActivity {
	return &peerpb.ReadActivity{StartMs: w.startMs, EndMs: w.endMs, StepMs: w.stepMs}
}

func (w Window) numIntervals() int { return int(ceilDiv(w.endMs-w.startMs, w.stepMs)) }

func ceilDiv(a, b int64) int64 { return (a + b - 1) / b }
