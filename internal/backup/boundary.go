package backup

import (
	"time"

	"github.com/starling-db/starling/causal"
)

// segmentBoundaryAfter returns the last HLC timestamp of the second that contains ms, a time in Unix
// milliseconds.
func segmentBoundaryAfter(ms int64) causal.HLC { return causal.NewHLC(ms+1000, 0).Boundary() }

// boundaryAge returns the time that has passed since a segment boundary (the end of a second).
func boundaryAge(clock *causal.Clock, boundary causal.HLC) time.Duration {
	return max(clock.WallTime().Sub(boundary.Next().Time()), 0)
}
