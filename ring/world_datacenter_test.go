package ring

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// worldDatacenters holds the bitmask of each datacenter's nodes, for datacenter-aware quorums.
var worldDatacenters = [2]uint{1<<(worldNodes/2) - 1, 1<<worldNodes - 1<<(worldNodes/2)}

func (w *world) isDatacenterAware() bool { return IsPerDatacenter(w.q.R) || IsPerDatacenter(w.q.W) }

// datacenterIndex returns the datacenter index of node i, or 0 if the quorums are not datacenter-aware.
func (w *world) datacenterIndex(i int) int {
	if !w.isDatacenterAware() {
		return 0
	}
	return 2 * i / worldNodes
}

func (w *world) zone(i int) string {
	if !w.isDatacenterAware() && w.sizes == nil {
		return ""
	}
	return [2]string{"a/", "b/"}[2*i/worldNodes]
}

// rebalanceQuorums returns the quorums that govern streaming and commits during a rebalance.
func (w *world) rebalanceQuorums(e *Epoch) Quorums {
	if w.disabled.globalMajority {
		return Quorums{w.q.N, w.q.N/2 + 1, w.q.N/2 + 1}
	}
	return Quorums{w.bucketGroup(e), w.q.R, w.q.W}
}

// containsQuorum reports whether set contains a quorum of owners. by is the index of the coordinator.
func containsQuorum(set, owners uint, level, by int) bool {
	if !IsPerDatacenter(level) {
		return popCount(set&owners) >= level
	}
	for _, center := range worldDatacenters {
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
func (w *world) isOnQuorum(copies, owners uint, level, by int) bool {
	if IsLocal(level) && owners&worldDatacenters[w.datacenterIndex(by)] == 0 {
		by = worldNodes - 1 - by
	}
	return containsQuorum(copies, owners, level, by)
}

// minCopiesAfterRead returns how many of the owners must store a value returned by a read so that no later
// read misses it.
func (w *world) minCopiesAfterRead(owners int) int {
	if w.isDatacenterAware() && !IsPerDatacenter(w.q.R) {
		return max(1, owners-RequiredResponses(w.q.R, w.replicas(w.log.last())[0])+1) // there may be fewer than N owners, and a non-numeric W does not compensate
	}
	return min(w.readRepairQuorum(w.replicas(w.log.last())[0]), owners)
}

// requiredWrites returns the writes that a read coordinated by the given node must see: all acknowledged
// or previously read writes, except those at local levels in the other datacenter.
func (w *world) requiredWrites(by, k int) uint64 {
	acked, shown := w.acked[0][k]|w.acked[1][k], w.observed[0][k]|w.observed[1][k]
	if IsLocal(w.q.R) && IsLocal(w.q.W) {
		acked = w.acked[w.datacenterIndex(by)][k]
	}
	if IsLocal(w.q.R) {
		shown = w.observed[w.datacenterIndex(by)][k]
	}
	return acked | shown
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
		w := newWorld(seed, datacenterQuorums[seed%uint64(len(datacenterQuorums))], disabledRules{})
		w.checkDrops = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.q, w.violation)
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
		"commit before streaming completes": {commitIncomplete: true},
		"one source is enough":              {oneSource: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(300) {
				w := newWorld(seed, datacenterQuorums[seed%3], off)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.q, w.violation)
					return
				}
			}
			t.Error("disabling the rule violated no invariant")
		})
	}
}
