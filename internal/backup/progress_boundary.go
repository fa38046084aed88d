package backup

import (
	"time"

	"github.com/starling-db/starling/causal"
)

// boundaryAge returns the time that has passed since a segment boundary (the end of a second).
func boundaryAge(clock *causal.Clock, boundary causal.HLC) time.Duration {
	return max(clock.WallTime().Sub(boundary.Next().Time()), 0)
}
