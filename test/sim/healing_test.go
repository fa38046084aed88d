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
	events := []string{"a damaged node started over", "remedy for disk_space", "remedy for node_down", "remedy for data_loss"}
	for _, action := range []string{"remove", "replace by spare", "replace by name", "rejoin", "abort"} {
		events = append(events, "action: "+action)
	}
	for _, kind := range sicknessKinds {
		events = append(events, "incident: "+string(kind))
	}
	for _, event := range events {
		if n := all.Healing[event]; n < seeds {
			t.Errorf("%d seeds had the event %q, want at least %d", n, event, seeds)
		}
	}
}

// TestHealingSample runs four short seeds: a wiped node and a bad sector, a zone outage, a partitioned node
// that returns, and a death during a rebuild.
func TestHealingSample(t *testing.T) {
	long.Test(t)
	all := runPlans(t, []*Plan{NewHealingPlan(11), NewHealingPlan(7), NewHealingPlan(35), NewHealingPlan(94)})
	if all.Runs == 4 && all.Healing["action: rejoin"] == 0 {
		t.Errorf("no node was removed and readmitted:\n%v", all.Healing)
	}
}
