package sim

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestDatacenters runs two-datacenter clusters whose clients use datacenter-aware consistency
// levels. These must give the same quorum intersection guarantees as numeric levels.
func TestDatacenters(t *testing.T) {
	long.Test(t)
	// Skip plans with topology changes, which would alter the quorum sizes of these levels.
	hasFixedTopology := func(p *Plan) bool { return len(p.TopologyChanges) == 0 }
	runSeeds(t, min(*numSeedsFlag, 10), hasFixedTopology, (*Plan).UseTwoDatacenters)
}
