package watermark

import (
	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/storage"
)

// assertTransition checks an update of a replica's watermarks. Outside a rebuild, each watermark
// either advances or is cleared.
func assertTransition(before, after storage.Watermarks) {
	if after.Rebuilding && after.LowWatermark != 0 {
		invariants.Failf("a rebuilding replica has a low watermark: %+v", after)
	}
	if after.Settled > after.LowWatermark {
		invariants.Failf("a replica has settled more than it has received: %+v", after)
	}
	if after.LowWatermark != 0 && after.LowWatermark < before.LowWatermark {
		invariants.Failf("the low watermark moves back from %+v to %+v", before, after)
	}
	after.Void = 0 // an owner keeps it
	cleared := after == storage.Watermarks{Group: after.Group, Partition: after.Partition}
	if !cleared && !before.Rebuilding && after.GCThreshold < before.GCThreshold {
		invariants.Failf("the GC threshold moves back from %+v to %+v", before, after)
	}
}
