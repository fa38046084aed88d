package sim

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/starling-db/starling/internal/testcluster/bubble"
	"github.com/starling-db/starling/test/history"
)

var (
	numSeedsFlag   = flag.Int("seeds", 200, "how many seeds TestSeeds runs; only one with -short")
	firstSeedFlag  = flag.Uint64("first", 1, "the first seed")
	seedStrideFlag = flag.Uint64("every", 1, "the distance between two seeds")
	swarmFlag      = flag.Bool("swarm", true, "let each seed of TestSeeds choose its features; false runs the basic plans")
	faultsFlag     = flag.String("faults", "",
		"comma-separated numbers of the only faults to keep of a seed's plan; \"none\" for none")
	liveTraceFlag = flag.Bool("live", false, "write the trace to the standard error as it grows")
	traceDirFlag  = flag.String("traces", "",
		"directory for the traces of all seeds; those that fail leave one in any case")
	shrinkRunsFlag = flag.Int("shrink", 30,
		"how many runs may be spent on shrinking the schedule of a seed that fails")
	repairFlag = flag.Bool("repair", true,
		"let owners compare what they hold, in those seeds whose plan says so; what a planted bug left undone would be mended")
	untilFailureFlag = flag.Bool("until", false,
		"stop at the first seed that fails and say which it is, for bugs that are planted")
	checkerFlag = flag.String("checker", "", "with -until, count only the violations of this checker")
)

// TestSeeds simulates one cluster under faults for each seed, and logs the combined statistics.
func TestSeeds(t *testing.T) {
	if *liveTraceFlag {
		LiveTraceOutput = os.Stderr
	}
	if *untilFailureFlag {
		runUntilViolation(t, planForSeed)
		return
	}
	n := *numSeedsFlag
	if testing.Short() {
		n = min(n, 1)
	}
	var plans []*Plan
	for i := range uint64(n) {
		plans = append(plans, planForSeed(*firstSeedFlag+i**seedStrideFlag))
	}
	all := runPlans(t, plans)
	if all.BatchRuns > 0 {
		checkBatchesSent(t, all)
	}
	if all.Runs >= minSeedsForGroups && *swarmFlag && *faultsFlag == "" {
		checkGroupCoverage(t, all)
		checkLeafHashCoverage(t, all)
	}
	if all.Runs >= 200 {
		checkCoverage(t, all)
	}
}

// runSeeds simulates the first n seeds whose plans satisfy the predicate, after applying change to
// each plan. It returns the combined statistics.
func runSeeds(t *testing.T, n int, include func(*Plan) bool, change func(*Plan)) Stats {
	var plans []*Plan
	for seed := *firstSeedFlag; len(plans) < n; seed += *seedStrideFlag {
		if p := NewPlan(seed); include(p) {
			change(withRepairFlag(p))
			plans = append(plans, p)
		}
	}
	return runPlans(t, plans)
}

// runPlans simulates plans in parallel, and returns the combined statistics.
func runPlans(t *testing.T, plans []*Plan) (all Stats) {
	var mu sync.Mutex
	t.Run("seed", func(t *testing.T) {
		for _, p := range plans {
			t.Run(fmt.Sprint(p.Seed), func(t *testing.T) {
				t.Parallel()
				r := simulate(t, withFaultsFlag(t, p))
				mu.Lock()
				all.Add(r.Stats)
				mu.Unlock()
				reportViolations(t, r)
			})
		}
	})
	t.Logf("%v", all)
	return all
}

// checkCoverage checks that a long run exercised enough faults, outcomes and topology changes.
func checkCoverage(t *testing.T, s Stats) {
	if share := float64(s.OpsDuringFault) / float64(s.Ops); share < 0.2 {
		t.Errorf("%.0f %% of the operations overlap a fault, want at least 20 %%", 100*share)
	}
	for _, o := range allOutcomes {
		if s.Outcomes[o] < 100 {
			t.Errorf("%d operations are %s, want at least 100", s.Outcomes[o], o)
		}
	}
	if s.TopologyChanges < 100 || s.DepartedNodes < 20 {
		t.Errorf("%d topology changes and %d departed nodes, want at least 100 and 20",
			s.TopologyChanges, s.DepartedNodes)
	}
	if s.TokenOpsDone <= s.TokenOps/2 {
		t.Errorf("%d of %d operations with a session token succeeded, want most", s.TokenOpsDone, s.TokenOps)
	}
	if s.Touches < 1000 {
		t.Errorf("%d touches succeeded, want at least 1000", s.Touches)
	}
	if s.DiscardedBytes == 0 {
		t.Error("no node discarded an expired value")
	}
	if s.FilledDiskRuns <= s.SmallDiskRuns/2 {
		t.Errorf("a disk filled in %d of %d runs with small disks, want most", s.FilledDiskRuns, s.SmallDiskRuns)
	}
	if s.BulkBytesDelivered <= int64(s.ThinLinkRuns)<<20 {
		t.Errorf("%d thin links delivered %d bytes, want over 1 MiB each", s.ThinLinkRuns, s.BulkBytesDelivered)
	}
	if s.BatchRuns == 0 {
		t.Error("no run had batch sessions")
	}
	for _, kind := range allFaultKinds {
		if s.Faults[kind] == 0 {
			t.Errorf("no fault of the kind %s", kind)
		}
	}
}

// planForSeed returns the plan that TestSeeds runs for a seed.
func planForSeed(seed uint64) *Plan {
	if *swarmFlag {
		return withRepairFlag(NewSwarmPlan(seed))
	}
	return withRepairFlag(NewPlan(seed))
}

func withRepairFlag(p *Plan) *Plan {
	if !*repairFlag {
		p.DisableAntiEntropy()
	}
	return p
}

func withFaultsFlag(t *testing.T, p *Plan) *Plan {
	switch *faultsFlag {
	case "":
	case "none":
		p.Faults = nil
	default:
		var numbers []int
		for text := range strings.SplitSeq(*faultsFlag, ",") {
			n, err := strconv.Atoi(text)
			if err != nil {
				t.Fatalf("-faults: %v", err)
			}
			numbers = append(numbers, n)
		}
		p.KeepFaults(numbers)
	}
	return p
}

// simulate runs a plan in a new synctest bubble.
func simulate(t *testing.T, p *Plan) (r *Result) {
	bubble.Test(t, func(*testing.T) { r = Run(p) })
	return r
}

// reportViolations fails the test if the run found violations, and shrinks the fault schedule to a minimal
// reproduction.
func reportViolations(t *testing.T, r *Result) {
	seed := r.Plan.Seed
	if *traceDirFlag != "" || len(r.Violations) > 0 {
		name := filepath.Join(traceDir(t), fmt.Sprintf("seed-%d.trace", seed))
		if err := os.WriteFile(name, []byte(r.Trace()), 0o600); err != nil {
			t.Error(err)
		}
		t.Logf("the trace of seed %d is in %s", seed, name)
	}
	if len(r.Violations) == 0 {
		return
	}
	for i, v := range r.Violations {
		if i == 20 {
			t.Errorf("and %d more", len(r.Violations)-i)
			break
		}
		t.Errorf("%v", v)
	}
	again := func(p *Plan) *Result { return simulate(t, p) }
	test, _, _ := strings.Cut(t.Name(), "/")
	command := fmt.Sprintf("go test -run '^%s$' ./test/sim -args -seeds 1 -first %d", test, seed)
	if !*repairFlag {
		command += " -repair=false"
	}
	if !*swarmFlag {
		command += " -swarm=false"
	}
	if *faultsFlag == "" && *shrinkRunsFlag > 0 {
		t.Logf("seed %d fails in %v of its plan", seed, MeasureFailureRate(r.Plan, 5, again))
		minimal := Shrink(r.Plan, 3, *shrinkRunsFlag, again)
		t.Logf("it takes %d of the %d faults:", len(minimal.Faults), len(r.Plan.Faults))
		for _, f := range minimal.Faults {
			t.Logf("  %v", f)
		}
		command += " -faults " + formatFaultIndexes(minimal.FaultIndexes(r.Plan))
	}
	t.Logf("to repeat it: %s", command)
}

func formatFaultIndexes(numbers []int) string {
	if len(numbers) == 0 {
		return "none"
	}
	return strings.Trim(strings.ReplaceAll(fmt.Sprint(numbers), " ", ","), "[]")
}

// traceDir returns the directory for traces, which outlives the test.
func traceDir(t *testing.T) string {
	dir := *traceDirFlag
	if dir == "" {
		dir = filepath.Join(os.TempDir(), "starling-sim")
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

// runUntilViolation runs seeds two at a time until one finds a violation, and prints the lowest such
// seed.
func runUntilViolation(t *testing.T, newPlan func(seed uint64) *Plan) {
	var mu sync.Mutex
	next := *firstSeedFlag
	var caught *Result
	var running sync.WaitGroup
	for range 2 {
		running.Go(func() {
			for {
				mu.Lock()
				seed := next
				next += *seedStrideFlag
				over := caught != nil || seed >= *firstSeedFlag+uint64(*numSeedsFlag)**seedStrideFlag
				mu.Unlock()
				if over {
					return
				}
				r := simulate(t, withFaultsFlag(t, newPlan(seed)))
				r.Violations = slices.DeleteFunc(r.Violations, func(v history.Violation) bool {
					return *checkerFlag != "" && v.Checker != *checkerFlag
				})
				mu.Lock()
				if len(r.Violations) > 0 && (caught == nil || seed < caught.Plan.Seed) {
					caught = r
				}
				mu.Unlock()
			}
		})
	}
	running.Wait()
	if caught == nil {
		fmt.Printf("not caught: seeds %d to %d\n",
			*firstSeedFlag, *firstSeedFlag+uint64(*numSeedsFlag-1)**seedStrideFlag)
		return
	}
	fmt.Printf("caught: seed %d: %v\n", caught.Plan.Seed, caught.Violations[0])
}
