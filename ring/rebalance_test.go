package ring

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

var worldQuorums = []Quorums{{3, 2, 2}, {2, 1, 2}, {2, 2, 1}, {3, 1, 3}, {3, 3, 1}, {1, 1, 1}, {5, 3, 3}, {3, 2, 3}, {3, 3, 3}}

// TestRebalancesLoseNoWrites checks that no write is lost across random rebalances, retries and splits,
// however late the nodes learn of them.
func TestRebalancesLoseNoWrites(t *testing.T) {
	commits, reads := 0, 0
	for seed := range uint64(300) {
		w := newWorld(seed, worldQuorums[seed%uint64(len(worldQuorums))], disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.q, w.violation)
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
		off  disabledRules
		thin bool
		from uint64 // first seed to try; if nonzero, it is known to cause a violation
	}{
		"no epoch check":                      {off: disabledRules{fence: true}},
		"epoch check compares owner sets":     {off: disabledRules{changed: true}, from: 2334},
		"no epoch check for streams":          {off: disabledRules{streamFence: true}},
		"only the old layout is read":         {off: disabledRules{readOld: true}, from: 92},
		"only the new layout is read":         {off: disabledRules{readNew: true}},
		"one source is enough":                {off: disabledRules{oneSource: true}},
		"sources cover only write quorums":    {off: disabledRules{writeQuorumSources: true}},
		"retained owners do not stream":       {off: disabledRules{retainedOwnersSkip: true}},
		"commit without the old owners":       {off: disabledRules{commitUnfenced: true}, from: 547},
		"commit before streaming completes":   {off: disabledRules{commitIncomplete: true}},
		"an origin is used again":             {off: disabledRules{reuseName: true}},
		"drop before all owners are complete": {off: disabledRules{dropEarly: true}, thin: true},
		"sources of two layouts add up":       {off: disabledRules{keepSources: true}, thin: true, from: 450},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := c.from; seed < c.from+3000; seed++ {
				w := newWorld(seed, worldQuorums[seed%uint64(len(worldQuorums))], c.off)
				w.checkDrops = c.thin
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.q, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}
