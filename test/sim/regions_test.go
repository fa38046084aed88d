package sim

import (
	"flag"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// The first three seeds cover the layouts. Seed 4 cuts off a region whose clock jump has been refuted.
var numRegionSeedsFlag = flag.Int("region-seeds", 4, "how many seeds TestRegionSeeds runs")

// TestRegionSeeds checks the safety guarantees while regions are cut off and their clocks jump.
func TestRegionSeeds(t *testing.T) {
	long.Test(t)
	runPlans(t, plansOf(min(*numSeedsFlag, *numRegionSeedsFlag), func(seed uint64) *Plan {
		return withRepairFlag(NewRegionPlan(seed))
	}))
}
