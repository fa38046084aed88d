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
	var all Stats
	for seed := *firstSeedFlag; all.Runs < *longOutagesFlag; seed++ {
		p := NewSwarmPlan(seed)
		if !p.Expiry || p.Faults[len(p.Faults)-1].Kind != MinorityPartition {
			continue
		}
		r := simulate(t, p)
		if len(r.Violations) > 0 { // TestSeeds can shrink the plan, which takes many more runs
			t.Fatalf("seed %d has %d violations; the first is: %v", seed, len(r.Violations), r.Violations[0])
		}
		all.Add(r.Stats)
	}
	if all.DiscardedBytes == 0 {
		t.Error("no node discarded an expired value")
	}
}
