package sim

import (
	"os"
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestHealingSeeds checks safety and recovery while self-healing reacts to failed members.
func TestHealingSeeds(t *testing.T) {
	long.Test(t)
	if *liveTraceFlag {
		LiveTraceOutput = os.Stderr
	}
	if *untilFailureFlag {
		runUntilViolation(t, NewHealingPlan)
		return
	}
	var plans []*Plan
	for i := range uint64(*numSeedsFlag) {
		plans = append(plans, NewHealingPlan(*firstSeedFlag+i**seedStrideFlag))
	}
	all := runPlans(t, plans)
	t.Logf("seeds with each event:\n%v", all.Healing)
	if all.Runs >= 200 {
		wantHealingActions(t, all, 5)
	}
}

func wantHealingActions(t *testing.T, all Stats, seeds int) {
	for _, action := range []string{"remove", "replace by spare", "replace by name", "rejoin", "abort"} {
		if n := all.Healing["action: "+action]; n < seeds {
			t.Errorf("%d seeds had the action %q, want at least %d", n, action, seeds)
		}
	}
}

// TestHealingSample runs three short seeds: a wiped node, a zone outage and a partitioned node that returns.
func TestHealingSample(t *testing.T) {
	long.Test(t)
	all := runPlans(t, []*Plan{NewHealingPlan(11), NewHealingPlan(7), NewHealingPlan(35)})
	if all.Healing["action: rejoin"] == 0 {
		t.Errorf("no node was removed and readmitted:\n%v", all.Healing)
	}
}
