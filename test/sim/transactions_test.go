package sim

import (
	"slices"
	"testing"

	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/long"
)

// One seed in purgeSeedOneIn pauses its transactions until tombstones are purged.
const purgeSeedOneIn = 7

// useTransactions replaces a plan's workload with transactions.
func useTransactions(p *Plan) {
	p.Sessions, p.Buckets = nil, nil
	p.addTransactions()
	blocksPurge := func(f Fault) bool {
		return f.Kind == DiskWiped || f.Kind == DiskReverted || f.Duration > clientPauseStart
	}
	if p.Seed%purgeSeedOneIn == 0 && p.ClientPause == 0 &&
		p.RepairInterval > 0 && !slices.ContainsFunc(p.Faults, blocksPurge) {
		insertIdlePeriod(p, clientPauseDuration)
	}
}

func newTransactionPlan(seed uint64) *Plan {
	p := withRepairFlag(NewPlan(seed))
	useTransactions(p)
	return p
}

// TestTransactions runs transactions under the faults and topology changes of each seed, and crashes
// their coordinators.
func TestTransactions(t *testing.T) {
	long.Test(t)
	all := runPlans(t, plansOf(*numSeedsFlag, newTransactionPlan))
	if all.Runs >= minSeedsToPrint {
		long.Notef("transactions: %+v", all.Transactions)
	}
	if all.Transactions.Committed == 0 {
		t.Error("no transaction committed")
	}
	if all.Runs >= 40 {
		checkTransactionCoverage(t, all)
	}
}

// TestTransactionsSample runs a few seeds regardless of -seeds, for CI.
func TestTransactionsSample(t *testing.T) {
	long.Test(t)
	all := runSeeds(t, 3, losesAtMostOneDisk, useTransactions)
	if all.Transactions.UncheckedRuns >= all.Runs {
		t.Error("no run was checked")
	}
	if all.Transactions.Committed < 10*all.Runs || len(all.Transactions.Crashes) == 0 {
		t.Errorf("too few commits or coordinator crashes: %+v", all.Transactions)
	}
}

// losesAtMostOneDisk reports whether a plan destroys or rolls back at most one disk. The
// transactions of such a plan can always be checked.
func losesAtMostOneDisk(p *Plan) bool {
	lost := 0
	for _, f := range p.Faults {
		if f.Kind == DiskWiped || f.Kind == DiskReverted {
			lost += len(f.Nodes)
		}
	}
	for _, m := range p.TopologyChanges {
		if slices.Contains([]TopologyChangeKind{LeaveAndDie, RemoveDead, ReplaceDead, ReplaceDeadWithSpare}, m.Kind) {
			lost++
		}
	}
	return lost <= 1
}

func checkTransactionCoverage(t *testing.T, all Stats) {
	s, runs := all.Transactions, all.Runs
	atLeast := func(what string, got, want int) {
		if got < want {
			t.Errorf("%s: got %d, want at least %d", what, got, want)
		}
	}
	atLeast("operations judged", all.Coverage.Judged[transactions.Name], 100*runs)
	atLeast("commits", s.Committed, 30*runs)
	atLeast("snapshots", s.Snapshots, 30*runs)
	atLeast("single-item calls", s.SingleItemOps, 30*runs)
	atLeast("rejections", s.Rejected, runs)
	atLeast("deduplicated requests", s.Deduplicated, runs)
	atLeast("unknown outcomes", s.Unknown, runs)
	atLeast("checked runs", runs-s.UncheckedRuns, runs*9/10)
	atLeast("runs that needed recovery", s.RunsNeedingRecovery, runs/4)
	atLeast("topology changes", all.Coverage.Reached[pathTopologyChange], runs/10)
	for _, step := range transactions.Steps {
		atLeast("crashes after step "+string(step), s.Crashes[step], runs/10)
	}
	if limit := 1 + runs/100; s.PartialRestores > limit {
		t.Errorf("restores of a partial transaction: got %d, want at most %d", s.PartialRestores, limit)
	}
	if *repairFlag {
		atLeast("runs that purged an item", s.RunsWithPurge, 1+runs/100)
		atLeast("restores", s.CheckedRestores, runs/3)
		atLeast("restores that met a lock", s.RestoresWithLocks, runs/10)
		atLeast("restores of a half-applied transaction", s.RestoredHalfApplied, runs/10)
	}
}
