package ring

import (
	"testing"

	"github.com/starling-db/starling/test/long"
)

// worldCenters holds the bitmask of each datacenter's nodes, for datacenter-aware quorums.
var worldCenters = [2]uint{1<<(worldNodes/2) - 1, 1<<worldNodes - 1<<(worldNodes/2)}

func (w *world) byCenter() bool { return IsPerDatacenter(w.q.R) || IsPerDatacenter(w.q.W) }

// center returns the datacenter index of node i, or 0 if the quorums are not datacenter-aware.
func (w *world) center(i int) int {
	if !w.byCenter() {
		return 0
	}
	return 2 * i / worldNodes
}

func (w *world) zone(i int) string {
	if !w.byCenter() && w.sizes == nil {
		return ""
	}
	return [2]string{"a/", "b/"}[2*i/worldNodes]
}

// rules returns the quorums that govern streaming and commits during a rebalance.
func (w *world) rules(e *Epoch) Quorums {
	if w.off.byNumber {
		return Quorums{w.q.N, w.q.N/2 + 1, w.q.N/2 + 1}
	}
	return Quorums{w.column(e), w.q.R, w.q.W}
}

// enough reports whether set contains a quorum of owners. by is the index of the coordinator.
func enough(set, owners uint, level, by int) bool {
	if !IsPerDatacenter(level) {
		return ones(set&owners) >= level
	}
	for _, center := range worldCenters {
		switch in := owners & center; {
		case IsLocal(level) && center>>by&1 == 0:
		case in == 0 && IsLocal(level):
			return false
		case in != 0 && ones(set&in) < RequiredResponses(level, ones(in)):
			return false
		}
	}
	return true
}

// held reports whether a write is on enough owners after a rebalance. If the coordinator's
// datacenter has no owners left, the write must be on a quorum of the others.
func (w *world) held(copies, owners uint, level, by int) bool {
	if IsLocal(level) && owners&worldCenters[w.center(by)] == 0 {
		by = worldNodes - 1 - by
	}
	return enough(copies, owners, level, by)
}

// lasting returns how many of the owners must store a value returned by a read so that no later
// read misses it.
func (w *world) lasting(owners int) int {
	if w.byCenter() && !IsPerDatacenter(w.q.R) {
		return max(1, owners-RequiredResponses(w.q.R, w.replicas(w.log.last())[0])+1) // there may be fewer than N owners, and a non-numeric W does not compensate
	}
	return min(w.stable(w.replicas(w.log.last())[0]), owners)
}

// promised returns the writes that a read coordinated by the given node must see: all acknowledged
// or previously read writes, except those at local levels in the other datacenter.
func (w *world) promised(by, k int) uint64 {
	acked, shown := w.acked[0][k]|w.acked[1][k], w.shown[0][k]|w.shown[1][k]
	if IsLocal(w.q.R) && IsLocal(w.q.W) {
		acked = w.acked[w.center(by)][k]
	}
	if IsLocal(w.q.R) {
		shown = w.shown[w.center(by)][k]
	}
	return acked | shown
}

var centerQuorums = []Quorums{
	{5, LocalQuorum, LocalQuorum}, {4, LocalQuorum, LocalQuorum}, {3, LocalQuorum, LocalQuorum}, {5, LocalQuorum, EachQuorum}, {5, EachQuorum, LocalQuorum},
	{5, EachQuorum, EachQuorum}, {4, LocalOne, 4}, {4, 4, LocalOne}, {5, 3, EachQuorum}, {5, EachQuorum, 3},
}

// TestMovesLoseNothingInDatacenters runs the rebalance simulation with datacenter-aware consistency
// levels. Owner lists have a random number of nodes from each datacenter.
func TestMovesLoseNothingInDatacenters(t *testing.T) {
	long.Test(t)
	commits, reads := 0, 0
	for seed := range uint64(300) {
		w := newWorld(seed, centerQuorums[seed%uint64(len(centerQuorums))], broken{})
		w.thin = true
		if w.run(2000); w.violation != "" {
			t.Fatalf("seed %d, %+v: %s", seed, w.q, w.violation)
		}
		commits += w.commits
		reads += w.reads
	}
	t.Logf("%d commits, %d reads", commits, reads)
	if commits < 500 || reads < 2500 {
		t.Fatalf("%d commits and %d reads: the worlds have become too tame", commits, reads)
	}
}

// TestDatacentersNeedRulesOfTheirOwn checks that streaming and commits need datacenter-aware rules,
// because a majority of all owners need not include a majority of each datacenter.
func TestDatacentersNeedRulesOfTheirOwn(t *testing.T) {
	for name, off := range map[string]broken{
		"majorities of all owners":    {byNumber: true},
		"commit with nobody complete": {commitIncomplete: true},
		"one source is enough":        {oneSource: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := range uint64(300) {
				w := newWorld(seed, centerQuorums[seed%3], off)
				if w.run(2000); w.violation != "" {
					t.Logf("seed %d, %+v: %s", seed, w.q, w.violation)
					return
				}
			}
			t.Error("nothing is broken without it")
		})
	}
}
