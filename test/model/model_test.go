package model

import (
	"flag"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/long"
)

var (
	seedsFlag = flag.Uint64("seeds", 0, "how many seeds to run; 0: as many as the test wants")
	stepsFlag = flag.Int("steps", 150, "at most how many steps a run has")
	ruleFlag  = flag.String("rule", "", "the one rule to take away in TestWeakenedRulesAreCaught; empty: each in turn")
)

// findFailingSeed runs consecutive seeds until one produces a violation. It returns that seed and its
// result, which is zero if all seeds pass, and the statistics of all runs.
func findFailingSeed(r Rules, from, seeds uint64, steps int) (seed uint64, res Result, all Stats) {
	for seed = from; seed < from+seeds; seed++ {
		res = Run(r, seed, steps)
		all.add(res.Stats)
		if res.Problem != "" {
			return seed, res, all
		}
	}
	return seed, Result{}, all
}

func numSeedsOrDefault(n uint64) uint64 {
	if *seedsFlag > 0 {
		return *seedsFlag
	}
	return n
}

func explain(r Rules, seed uint64, steps int) string {
	return strings.Join(MinimizedTrace(r, seed, steps), "\n")
}

// TestNoViolationWithAllRules checks that the model has no violations with all rules enabled, and
// that the runs exercised every kind of event in Stats.
func TestNoViolationWithAllRules(t *testing.T) {
	long.Test(t)
	t.Parallel()
	seed, res, all := findFailingSeed(AllRules(), 0, numSeedsOrDefault(10_000), *stepsFlag)
	if res.Problem != "" {
		t.Fatalf("seed %d: %s\n%s", seed, res.Problem, explain(AllRules(), seed, *stepsFlag))
	}
	t.Logf("%d seeds: %+v", numSeedsOrDefault(10_000), all)
	for name, n := range map[string]int{
		"acknowledged writes": all.AckedWrites, "rounds": all.Rounds,
		"aborted rounds": all.AbortedRounds, "purged tombstones": all.PurgedTombstones,
		"purged causal histories": all.PurgedHistories, "rebuilt owners": all.Rebuilds,
		"refused writes":         all.RejectedWrites,
		"undetected data losses": all.UndetectedLosses, "lost items": all.LostItems,
	} {
		if n == 0 {
			t.Errorf("no %s: the model proves nothing about them", name)
		}
	}
}

// ruleSeedRanges lists the rules for which random schedules find a violation once the rule is disabled,
// with the first seed and the number of seeds to try. The ranges only save time: any sufficiently
// long range works.
var ruleSeedRanges = []struct {
	rule     string
	from, of uint64
}{
	{"FreshActors", 29_200, 100},
	{"RetireActorWithHint", 3500, 500},
	{"RememberRequestIDs", 0, 200},
	{"EnforceRetryWindow", 12_400, 100},
	{"FallbackReplacesOneOwner", 0, 200},
	{"ReplicateWholeStates", 0, 200},
	{"KeepHintUntilSynced", 0, 2000},
	{"FallbackHasNoWatermarks", 59_300, 100},
	{"WatermarksInMerges", 0, 200},
	{"WatermarkNotFromGossip", 0, 2000},
	{"SyncDataBeforeWatermark", 0, 1000},
	{"RejectBelowWatermark", 0, 1000},
	{"DetectDiskRollback", 0, 1000},
	{"NoReadsWhileRebuilding", 0, 1000},
	{"RebuildFromAll", 12_900, 100},
	{"AllNodesCloseTimestamp", 0, 2000},
	{"HintsBlockClose", 0, 200},
	{"CloseAdvancesClock", 0, 200},
	{"RejectClosedTimestamps", 35_800, 100},
	{"GCAtLowestWatermark", 0, 3000},
	{"LaggingOwnerCloses", 0, 2000},
	{"RepairAfterClose", 51_400, 100},
	{"RepairAllPairs", 67_400, 100},
	{"RepairAllItems", 0, 2000},
	{"OnlyParticipantsAdvance", 35_200, 100},
	{"StartLearnsAllWatermarks", 0, 3000},
	{"StartAdvancesClock", 0, 3000},
	{"PurgeByWatermark", 0, 200},
	{"PurgeBelowPrevious", 8000, 100},
	{"PurgeWholeHistory", 0, 200},
	{"WatermarkProtectsVersions", 0, 200},
}

// scenarioRules lists the rules for which random schedules rarely find a violation once the rule is
// disabled. The scripted scenarios in scenario_test.go cover them.
var scenarioRules = []string{"RebuildRejectsPurged", "AbortRoundOnRestart", "PurgeMargin", "PersistClosedTimestamp"}

// redundantRules lists the rules that can be disabled without causing a violation, each with the reason.
var redundantRules = map[string]string{
	"NoCloseWhileRebuilding": `a round ends only after every pair of owners was exchanged whole, since the last attestation
and by the processes that attested. That is just what ends an owner's rebuilding: when the round ends it rebuilds no
more. And the purge level does not rise in such a round, for the lowest floor attested with is 0. The rule is still
good to have: it spares rounds that wait, and without RepairAllPairs or GCAtLowestWatermark it is needed.`,
	"RebuildAtOneGCThreshold": `no round ends while an owner rebuilds, and the purge levels of those that ended before it has heard of
when it started. The product hears only from those that it can reach then, so it looks again at the end.`,
}

// TestWeakenedRulesAreCaught disables one rule at a time and expects a violation.
func TestWeakenedRulesAreCaught(t *testing.T) {
	t.Parallel()
	known := map[string]bool{}
	for _, k := range ruleSeedRanges {
		known[k.rule] = true
		if *ruleFlag != "" && *ruleFlag != k.rule {
			continue
		}
		t.Run(k.rule, func(t *testing.T) {
			t.Parallel()
			r, err := Without(k.rule)
			if err != nil {
				t.Fatal(err)
			}
			seed, res, _ := findFailingSeed(r, k.from, numSeedsOrDefault(k.of), *stepsFlag)
			if res.Problem == "" {
				t.Fatalf("no violation in %d seeds starting at %d", numSeedsOrDefault(k.of), k.from)
			}
			t.Logf("seed %d: %s", seed, res.Problem)
			if *ruleFlag != "" {
				t.Log(explain(r, seed, *stepsFlag))
			}
		})
	}
	for _, name := range RuleNames() {
		if !known[name] && redundantRules[name] == "" && !slices.Contains(scenarioRules, name) {
			t.Errorf("rule %s has no seed range or scenario, and is not listed as redundant", name)
		}
	}
}
