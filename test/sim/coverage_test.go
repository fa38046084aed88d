package sim

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/starling-db/starling/test/check"
	"github.com/starling-db/starling/test/check/datatypes"
	"github.com/starling-db/starling/test/check/ringlog"
	"github.com/starling-db/starling/test/check/transactions"
	"github.com/starling-db/starling/test/history"
	"github.com/starling-db/starling/test/long"
)

// minimums are the counts below which a seed family has not tested what it claims to. They are about half
// of the usual counts.
type minimums struct {
	// seeds is the size of the run to which the counts refer. Larger runs need proportionally more.
	seeds int
	// judged has a count for each checker, and reached for each path.
	judged, reached map[string]int
}

// numSampleSeeds equals ci_seeds in scripts/test.
const numSampleSeeds = 12

// sampleMinimums apply to the first seeds of TestSeeds, which CI runs. TestLongOutages covers expiry.
var sampleMinimums = minimums{
	seeds: numSampleSeeds,
	judged: map[string]int{
		"phantom": 20_000, "durable": 5000, "siblings": 10_000, "lww": 9000, "deleted": 1500, "session": 1500,
		"session tokens": 2500, "linear": 2500, "quorumcount": 10_000, "causality": 15_000, "converged": 15_000,
		"placement": 30, "resources": 100, datatypes.CounterName: 4000, datatypes.SetName: 100, transactions.Name: 500,
		pastChecker: 500,
		diskChecker: 30, indexChecker: 150, livenessChecker: 2, loadChecker: 300, touchChecker: 200,
		restoreChecker: 5, undoChecker: 1, reuseChecker: 20, cacheChecker: 200, headersChecker: 2500,
		lateChecker: 100,
	},
	reached: map[string]int{
		pathBatchRead: 500, pathBatchWrite: 500, pathGrouped: 1000, pathUngrouped("slow_replica"): 10,
		pathUngrouped("replica_error"): 10, pathLeafMatch: 5000, pathLeafMismatch: 1000, pathPurge: 500,
		pathDiscard: 1, pathRestoreMidRun: 2, pathReverted: 20, pathTwoCoordinators: 1,
		pathBatchPart: 5000, pathDigestOnly: 50, pathSloppySet: 200, pathStaleRead: 50,
		pathQueryMatch: 120, pathQueryMismatch: 2,
		pathLeafLog: 25, pathLeafLogFallback: 3, pathConversion: 2, pathKeyChange: 4,
	},
}

// anySwarmMinimums hold for any twelve seeds of TestSeeds, also on the ordinary runtime.
var anySwarmMinimums = minimums{
	seeds: numSampleSeeds,
	reached: map[string]int{
		pathGrouped: 300, pathUngrouped("slow_replica"): 1, pathUngrouped("replica_error"): 1,
		pathLeafMatch: 12, pathLeafMismatch: 12,
	},
}

var swarmMinimums = minimums{
	seeds: 200,
	judged: map[string]int{
		"phantom": 400_000, "durable": 90_000, "siblings": 200_000, "lww": 150_000, "deleted": 20_000,
		"session": 25_000, "session tokens": 45_000, "linear": 40_000, "quorumcount": 200_000,
		"causality": 250_000, "converged": 250_000, "placement": 500, "resources": 1700, ringlog.Name: 1900,
		datatypes.CounterName: 60_000, datatypes.SetName: 5000, transactions.Name: 3000,
		pastChecker: 8000, reuseChecker: 650, cacheChecker: 4000, headersChecker: 30_000, lateChecker: 1800,
		diskChecker: 600, expiryChecker: 100, handoffChecker: 20, indexChecker: 1500, livenessChecker: 20,
		loadChecker: 2000, touchChecker: 2000, restoreChecker: 110, undoChecker: 30, exactnessChecker: 100,
		restoredPrefix + "phantom": 18_000, restoredPrefix + "durable": 30_000, restoredPrefix + "siblings": 15_000,
		restoredPrefix + "lww": 10_000, restoredPrefix + "deleted": 2000,
	},
	reached: withEachFault(map[string]int{
		pathOutcome(history.Done): 300_000, pathOutcome(history.Refused): 15_000, pathOutcome(history.Unknown): 15_000,
		pathDuringFault: 200_000, pathTokenDone: 45_000, pathClientRead: 5000, pathBatchRead: 8000, pathBatchWrite: 12_000,
		pathGrouped: 20_000, pathUngrouped("slow_replica"): 1000, pathUngrouped("replica_error"): 1000,
		pathLeafMatch: 150_000, pathLeafMismatch: 30_000, pathIndexEntry: 30_000, pathPurge: 4000, pathDiscard: 1 << 20,
		pathRestoreMidRun: 70, pathReverted: 3000, pathTwoCoordinators: 150, pathManyWrites: 3,
		pathCrash: 250, pathSelfStop: 30, pathDiskLost: 5, pathTopologyChange: 140, pathDeparture: 25,
		pathDiskFilled: 7, pathThinLinkMiB: 100, pathRestoreCutOff: 20, pathUndoCutOff: 8,
		pathBatchPart: 45_000, pathDigestOnly: 1800, pathSloppySet: 3500, pathStaleRead: 800,
		pathQueryMatch: 1500, pathQueryMismatch: 40,
		pathLeafLog: 400, pathLeafLogFallback: 40, pathPartialListing: 2, pathConversion: 10, pathKeyChange: 10,
	}),
}

// lateMinimums hold for any twelve seeds of TestSeeds, and regionLateMinimums for the seeds of TestRegionSeeds.
var lateMinimums, regionLateMinimums = newLateMinimums(numSampleSeeds), newLateMinimums(4)

// newLateMinimums requires each kind of late request, each fate of one, and a verdict on each kind of call.
func newLateMinimums(seeds int) minimums {
	m := minimums{seeds: seeds, reached: map[string]int{
		pathLateFound: 5 * seeds, pathLateLapsed: 4 * seeds, pathLateRefused: seeds / 4, pathVeryLate: seeds / 4,
	}}
	for _, request := range lateRequests {
		m.reached[pathLate(request)] = seeds
	}
	for _, caller := range lateCallers {
		m.reached[pathLateTrial(caller)] = seeds
	}
	for _, kind := range lateKinds {
		m.reached[pathLateTrial(kind)] = seeds / 4
	}
	return m
}

var healingMinimums = minimums{
	seeds:   100,
	judged:  map[string]int{healingChecker: 75, livenessChecker: 100},
	reached: map[string]int{pathHealing: 70, pathDiskLost: 25, pathPurge: 500},
}

var dataTypeMinimums = minimums{
	seeds:   40,
	judged:  map[string]int{datatypes.CounterName: 55_000, datatypes.SetName: 14_000},
	reached: map[string]int{pathPurge: 2500},
}

var sharingMinimums = minimums{
	seeds:   numSampleSeeds,
	judged:  map[string]int{sharingChecker: 900},
	reached: map[string]int{pathShared("read"): 200, pathShared("sibling_write"): 150, pathShared("increment"): 450},
}

var threeRegionMinimums = []minimums{
	{seeds: 2, reached: map[string]int{
		pathResizeToNine: 1, pathResizeFromNine: 1, pathNineLocal: 2, pathNineLinear: 2, pathNineNearQuorum: 20,
	}},
	{seeds: 10, reached: map[string]int{
		pathRegionOutage(0): 3, pathRegionOutage(1): 3, pathRegionOutage(2): 3, pathRegionReplaced: 1,
	}},
}

// withEachFault adds a minimum for each kind of fault.
func withEachFault(reached map[string]int) map[string]int {
	for _, kind := range slices.Concat(commonFaults, corruptionFaults, []FaultKind{Clone, StalledRangeDrop, StalledTransfer}) {
		reached[pathFault(kind)] = 5
	}
	reached[pathFault(DiskWiped)], reached[pathFault(DiskReverted)] = 1, 1
	return reached
}

// check fails the test if a run of consecutive, complete plans falls below the minimums.
func (m minimums) check(t *testing.T, s Stats) {
	t.Helper()
	if s.Runs < m.seeds {
		return
	}
	if *seedStrideFlag != 1 || *faultsFlag != "" || !*repairFlag || !*swarmFlag {
		long.Notef("the minimums for %d seeds do not apply with -every, -faults, -repair=false or -swarm=false", m.seeds)
		return
	}
	for _, problem := range m.shortfalls(s) {
		t.Error(problem)
	}
}

func (m minimums) shortfalls(s Stats) (problems []string) {
	compare := func(what string, got, want map[string]int) {
		for _, name := range slices.Sorted(maps.Keys(want)) {
			if least := want[name] * s.Runs / m.seeds; got[name] < least {
				problems = append(problems, fmt.Sprintf("%s %q has a count of %d in %d seeds, want at least %d",
					what, name, got[name], s.Runs, least))
			}
		}
	}
	compare("checker", s.Coverage.Judged, m.judged)
	compare("path", s.Coverage.Reached, m.reached)
	checked, excused := s.Coverage.Judged[restoreChecker], 0
	for _, n := range s.Coverage.Excused[restoreChecker] {
		excused += n
	}
	if s.Runs >= swarmMinimums.seeds && checked < 4*excused {
		problems = append(problems, fmt.Sprintf("%d of %d restores were checked, want four fifths", checked, checked+excused))
	}
	return problems
}

// checkSwarmCoverage applies the minimums of TestSeeds, each of whose checkers must have one.
func checkSwarmCoverage(t *testing.T, s Stats) {
	t.Helper()
	if s.Runs == numSampleSeeds && *firstSeedFlag == 1 {
		sampleMinimums.check(t, s)
	}
	anySwarmMinimums.check(t, s)
	lateMinimums.check(t, s)
	swarmMinimums.check(t, s)
	if reached := s.Coverage.Reached; reached[pathBatchRun] > 0 && min(reached[pathBatchWrite], reached[pathBatchRead]) == 0 {
		t.Errorf("nodes sent %d WriteBatch and %d ReadDigests requests, want both", reached[pathBatchWrite], reached[pathBatchRead])
	}
	for checker := range s.Coverage.Judged {
		if swarmMinimums.judged[checker] == 0 {
			t.Errorf("checker %q has no minimum in swarmMinimums", checker)
		}
	}
}

func TestEachCheckerHasAMinimum(t *testing.T) {
	for _, checker := range check.Names {
		if sampleMinimums.judged[checker] == 0 || swarmMinimums.judged[checker] == 0 {
			t.Errorf("checker %q lacks a minimum", checker)
		}
	}
}

func TestShortfalls(t *testing.T) {
	m := minimums{seeds: 100, judged: map[string]int{restoreChecker: 2}, reached: map[string]int{pathPurge: 3}}
	for _, tc := range []struct {
		checked, excused, purges int
		want                     string
	}{
		{4, 1, 6, ""},
		{3, 0, 6, `checker "restore" has a count of 3 in 200 seeds, want at least 4`},
		{4, 0, 0, `path "item purged" has a count of 0 in 200 seeds, want at least 6`},
		{7, 2, 6, "7 of 9 restores were checked, want four fifths"},
	} {
		s := newStats()
		s.Runs = 200
		s.Coverage.Judge(restoreChecker, tc.checked)
		s.Coverage.Excuse(restoreChecker, noExactTime, tc.excused)
		s.Coverage.Reach(pathPurge, tc.purges)
		if got := strings.Join(m.shortfalls(s), "; "); got != tc.want {
			t.Errorf("got %q, want %q", got, tc.want)
		}
	}
}
