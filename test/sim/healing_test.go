package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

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
	events = append(events, "a rollout stopped at its second node")
	for _, action := range []string{"remove", "replace by spare", "replace by name", "rejoin", "abort"} {
		events = append(events, "action: "+action)
	}
	for _, kind := range slices.Concat(sicknessKinds, sharedKinds) {
		events = append(events, "incident: "+string(kind))
	}
	for _, event := range events {
		if n := all.Healing[event]; n < seeds {
			t.Errorf("%d seeds had the event %q, want at least %d", n, event, seeds)
		}
	}
}

// TestHealingSample runs four short seeds: a wiped node and a bad sector, a zone outage and a rollout with a
// wrong directory, a partitioned node that returns, and a death during a rebuild.
func TestHealingSample(t *testing.T) {
	long.Test(t)
	all := runPlans(t, []*Plan{NewHealingPlan(11), NewHealingPlan(7), NewHealingPlan(35), NewHealingPlan(94)})
	if all.Runs == 4 && all.Healing["action: rejoin"] == 0 {
		t.Errorf("no node was removed and readmitted:\n%v", all.Healing)
	}
}

// Each character of a history is a second, in which a digit's process runs, or the node is down.
func TestHealingCheckerJudgesFlapping(t *testing.T) {
	for name, c := range map[string]struct {
		history     string
		sharedUntil time.Duration
		want        bool
	}{
		"two exits":                    {history: "1222222222222233"},
		"shorter than the delay":       {history: "1234555555555555"},
		"recovered":                    {history: "12222233333" + strings.Repeat("4", 62)},
		"not restarted after the last": {history: "12222233333-", want: true},
		"stays down":                   {history: "122222333334--------", want: true},
		"shared cause":                 {history: "1222333444555666", sharedUntil: 10 * time.Second},
		"alone after a shared cause":   {history: "122233344455566677778", sharedUntil: 10 * time.Second, want: true},
	} {
		var r nodeTruth
		start := time.Now()
		for i, process := range c.history {
			r.observeProcess(uint64(process-'-'), start.Add(time.Duration(i)*time.Second))
		}
		if got := r.hasFlappedForDelay(start.Add(c.sharedUntil)); got != c.want {
			t.Errorf("%s: flapped for the delay: %t, want %t", name, got, c.want)
		}
	}
}
