package sim

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// TestHealingSeeds checks safety and recovery while self-healing reacts to failed members.
func TestHealingSeeds(t *testing.T) {
	long.Test(t)
	all := runPlans(t, plansOf(*numSeedsFlag, NewHealingPlan))
	if all.Runs >= minSeedsToPrint {
		long.Notef("seeds with each event:\n%v", all.Healing)
	}
	healingMinimums.check(t, all)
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
	if all.Runs == 3 && all.Healing["action: rejoin"] == 0 {
		t.Errorf("no node was removed and readmitted:\n%v", all.Healing)
	}
}
