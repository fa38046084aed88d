package sim

import (
	"flag"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var numScarcitySeedsFlag = flag.Int("scarcity-seeds", 0, "how many seeds TestScarcitySeeds runs")

// TestScarcitySeeds runs only seeds that have small disks or a thin link.
func TestScarcitySeeds(t *testing.T) {
	long.Test(t)
	var plans []*Plan
	for seed := *firstSeedFlag; len(plans) < min(*numSeedsFlag, *numScarcitySeedsFlag); seed += *seedStrideFlag {
		if hasScarcity(seed) {
			plans = append(plans, newSwarmPlan(seed, true))
		}
	}
	runPlans(t, plans)
}
