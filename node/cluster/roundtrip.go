package cluster

import (
	"time"

	"github.com/starling-db/starling/ring"
)

// RoundTrip returns a peer's shortest recent ping time, or 0 if none has been measured.
func (v *View) RoundTrip(id ring.NodeID) time.Duration { return v.detector.RoundTrip(id) }
