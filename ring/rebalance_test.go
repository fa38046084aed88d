package ring

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

var simQuorums = []Quorums{
	{3, 2, 2}, {2, 1, 2}, {2, 2, 1}, {3, 1, 3}, {3, 3, 1}, {1, 1, 1}, {5, 3, 3}, {3, 2, 3}, {3, 3, 3},
}

// TestRebalancesLoseNoWrites checks that no write is lost across random rebalances, retries and splits,
// however late the nodes learn of them.
func TestRebalancesLoseNoWrites(t *testing.T) {
	commits, reads := 0, 0
	for seed := range uint64(300) {
		w := newSimulation(seed, simQuorums[seed%uint64(len(simQuorums))], disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.quorums, w.violation)
		}
		commits += w.commits
		reads += w.reads
	}
	t.Logf("%d commits, %d reads", commits, reads)
	if commits < 1000 || reads < 5000 {
		t.Fatalf("%d commits and %d reads: too few for adequate coverage", commits, reads)
	}
}

// TestEveryRebalanceRuleIsNeeded checks that disabling any rebalance rule violates an invariant.
// Without either of the last two rules, a write still stays on a quorum but can miss another owner,
// so those cases need checkDrops.
func TestEveryRebalanceRuleIsNeeded(t *testing.T) {
	long.Test(t)
	for name, c := range map[string]struct {
		off        disabledRules
		checkDrops bool
		firstSeed  uint64 // first seed to try; if nonzero, it is known to cause a violation
	}{
		"no epoch check":                      {off: disabledRules{skipEpochCheck: true}},
		"epoch check compares owner sets":     {off: disabledRules{compareOwnerSets: true}, firstSeed: 2334},
		"no epoch check for streams":          {off: disabledRules{skipStreamEpochCheck: true}},
		"only the old layout is read":         {off: disabledRules{readOnlyOldLayout: true}, firstSeed: 92},
		"only the new layout is read":         {off: disabledRules{readOnlyNewLayout: true}},
		"one source is enough":                {off: disabledRules{streamFromOneSource: true}},
		"sources cover only write quorums":    {off: disabledRules{writeQuorumSources: true}},
		"retained owners do not stream":       {off: disabledRules{retainedOwnersSkipStream: true}},
		"commit without the old owners":       {off: disabledRules{commitWithoutOldOwners: true}, firstSeed: 547},
		"commit before streaming completes":   {off: disabledRules{commitBeforeStreamed: true}},
		"an origin is used again":             {off: disabledRules{reuseCompletionID: true}},
		"drop before all owners are complete": {off: disabledRules{dropEarly: true}, checkDrops: true},
		"sources of two layouts add up": {
			off: disabledRules{keepStaleSources: true}, checkDrops: true, firstSeed: 450,
		},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := c.firstSeed; seed < c.firstSeed+3000; seed++ {
				w := newSimulation(seed, simQuorums[seed%uint64(len(simQuorums))], c.off)
				w.checkDrops = c.checkDrops
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.quorums, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}
