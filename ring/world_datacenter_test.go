package ring

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// simDatacenterMasks holds the bitmask of each datacenter's nodes, for datacenter-aware quorums.
var simDatacenterMasks = [2]uint{1<<(numSimNodes/2) - 1, 1<<numSimNodes - 1<<(numSimNodes/2)}

func (w *simulation) isDatacenterAware() bool {
	return IsPerDatacenter(w.quorums.R) || IsPerDatacenter(w.quorums.W)
}

// datacenterIndex returns the datacenter index of node i, or 0 if the quorums are not datacenter-aware.
func (w *simulation) datacenterIndex(i int) int {
	if !w.isDatacenterAware() {
		return 0
	}
	return 2 * i / numSimNodes
}

func (w *simulation) zone(i int) string {
	if !w.isDatacenterAware() && w.replicaChoices == nil {
		return ""
	}
	return [2]string{"a/", "b/"}[2*i/numSimNodes]
}

// rebalanceQuorums returns the quorums that govern streaming and commits during a rebalance.
func (w *simulation) rebalanceQuorums(e *Epoch) Quorums {
	if w.disabled.globalMajority {
		return Quorums{w.quorums.N, w.quorums.N/2 + 1, w.quorums.N/2 + 1}
	}
	return Quorums{w.bucketGroup(e), w.quorums.R, w.quorums.W}
}

// containsQuorum reports whether set contains a quorum of owners. by is the index of the coordinator.
func containsQuorum(set, owners uint, level, by int) bool {
	if !IsPerDatacenter(level) {
		return popCount(set&owners) >= level
	}
	for _, center := range simDatacenterMasks {
		switch in := owners & center; {
		case IsLocal(level) && center>>by&1 == 0:
		case in == 0 && IsLocal(level):
			return false
		case in != 0 && popCount(set&in) < RequiredResponses(level, popCount(in)):
			return false
		}
	}
	return true
}

// isOnQuorum reports whether the nodes in copies, which store a write, form a quorum of owners. If
// a rebalance left no owners in the coordinator's datacenter, a local quorum is required in the
// other datacenter.
func (w *simulation) isOnQuorum(copies, owners uint, level, by int) bool {
	if IsLocal(level) && owners&simDatacenterMasks[w.datacenterIndex(by)] == 0 {
		by = numSimNodes - 1 - by
	}
	return containsQuorum(copies, owners, level, by)
}

// minCopiesAfterRead returns how many of the owners must store a value returned by a read so that no later
// read misses it.
func (w *simulation) minCopiesAfterRead(owners int) int {
	if w.isDatacenterAware() && !IsPerDatacenter(w.quorums.R) {
		// Every set of R owners must include a copy. Use the actual number of owners, which may be
		// below N: a named write level such as LocalQuorum does not add copies for missing owners.
		return max(1, owners-RequiredResponses(w.quorums.R, w.replicationFactors(w.epochs.last())[0])+1)
	}
	return min(w.readRepairQuorum(w.replicationFactors(w.epochs.last())[0]), owners)
}

// requiredWrites returns the writes that a read coordinated by the given node must see: all acknowledged
// or previously read writes, except those at local levels in the other datacenter.
func (w *simulation) requiredWrites(by, k int) uint64 {
	acked, observed := w.ackedWrites[0][k]|w.ackedWrites[1][k], w.observedWrites[0][k]|w.observedWrites[1][k]
	if IsLocal(w.quorums.R) && IsLocal(w.quorums.W) {
		acked = w.ackedWrites[w.datacenterIndex(by)][k]
	}
	if IsLocal(w.quorums.R) {
		observed = w.observedWrites[w.datacenterIndex(by)][k]
	}
	return acked | observed
}

var datacenterQuorums = []Quorums{
	{5, LocalQuorum, LocalQuorum}, {4, LocalQuorum, LocalQuorum}, {3, LocalQuorum, LocalQuorum}, {5, LocalQuorum, EachQuorum}, {5, EachQuorum, LocalQuorum},
	{5, EachQuorum, EachQuorum}, {4, LocalOne, 4}, {4, 4, LocalOne}, {5, 3, EachQuorum}, {5, EachQuorum, 3},
}

// TestMultiDCRebalancesLoseNoWrites runs the rebalance simulation with datacenter-aware consistency
// levels. Owner lists have a random number of nodes from each datacenter.
func TestMultiDCRebalancesLoseNoWrites(t *testing.T) {
	long.Test(t)
	commits, reads := 0, 0
	for seed := range uint64(300) {
		w := newSimulation(seed, datacenterQuorums[seed%uint64(len(datacenterQuorums))], disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.quorums, w.violation)
		}
		commits += w.commits
		reads += w.reads
	}
	t.Logf("%d commits, %d reads", commits, reads)
	if commits < 500 || reads < 2500 {
		t.Fatalf("%d commits and %d reads: too few for adequate coverage", commits, reads)
	}
}

// TestDatacenterRulesAreNeeded checks that streaming and commits need datacenter-aware rules,
// because a majority of all owners need not include a majority of each datacenter.
func TestDatacenterRulesAreNeeded(t *testing.T) {
	for name, off := range map[string]disabledRules{
		"majorities of all owners":          {globalMajority: true},
		"commit before streaming completes": {commitBeforeStreamed: true},
		"one source is enough":              {streamFromOneSource: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(300) {
				w := newSimulation(seed, datacenterQuorums[seed%3], off)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.quorums, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}
