package sim

import (
	"flag"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var numRegionSeedsFlag = flag.Int("region-seeds", len(regionLayouts), "how many seeds TestRegionSeeds runs")

// TestRegionSeeds checks the safety guarantees while regions are cut off and their clocks jump.
func TestRegionSeeds(t *testing.T) {
	long.Test(t)
	var plans []*Plan
	for i := range uint64(min(*numSeedsFlag, *numRegionSeedsFlag)) {
		seed := *firstSeedFlag + i**seedStrideFlag
		plans = append(plans, withRepairFlag(NewRegionPlan(seed)))
	}
	runPlans(t, plans)
}
