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
	all := runPlans(t, plansOf(min(*numSeedsFlag, *numRegionSeedsFlag), func(seed uint64) *Plan {
		return withRepairFlag(NewRegionPlan(seed))
	}))
	regionLateMinimums.check(t, all)
}

var numThreeRegionSeedsFlag = flag.Int("three-region-seeds", 2, "how many seeds TestThreeRegionSeeds runs")

// TestThreeRegionSeeds checks the safety guarantees of nine replicas while a region fails and a bucket is resized.
func TestThreeRegionSeeds(t *testing.T) {
	long.Test(t)
	all := runPlans(t, plansOf(min(*numSeedsFlag, *numThreeRegionSeedsFlag), func(seed uint64) *Plan {
		return withRepairFlag(NewThreeRegionPlan(seed))
	}))
	for _, m := range threeRegionMinimums {
		m.check(t, all)
	}
}
