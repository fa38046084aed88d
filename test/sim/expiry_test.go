package sim

import (
	"flag"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var longOutagesFlag = flag.Int("outages", 1, "number of seeds that TestLongOutages runs")

// TestLongOutages runs the first seeds of TestSeeds in which a long partition makes nodes discard expired
// values.
func TestLongOutages(t *testing.T) {
	long.Test(t)
	var plans []*Plan
	for seed := *firstSeedFlag; len(plans) < *longOutagesFlag; seed++ {
		if p := NewSwarmPlan(seed); p.Expiry && p.Faults[len(p.Faults)-1].Kind == MinorityPartition {
			plans = append(plans, p)
		}
	}
	if runPlans(t, plans).DiscardedBytes == 0 {
		t.Error("no node discarded an expired value")
	}
}
