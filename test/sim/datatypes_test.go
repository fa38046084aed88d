package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// useDataTypes replaces most of a plan's workload with counters and sets.
func useDataTypes(p *Plan) {
	p.DataTypes, p.RepairInterval, p.Sessions = true, 10*time.Second, p.Sessions[:1]
}

// repeatFaultsDuringGC lengthens a plan and repeats its network partitions and crashes 100 s later.
// By then, nodes are folding (compacting) the counters' per-writer totals and purging tombstones.
func repeatFaultsDuringGC(p *Plan) {
	const delay = 100 * time.Second
	for _, f := range p.Faults {
		if slices.Contains([]FaultKind{
			Isolate, MinorityPartition, BridgePartition, OneWay, Flap, LostReplies, Crash,
		}, f.Kind) {
			f.At += delay
			p.Faults = append(p.Faults, f)
		}
	}
	p.Duration += delay
}

// TestDataTypes runs counters and sets under the faults and topology changes of each seed.
func TestDataTypes(t *testing.T) {
	long.Test(t)
	dataTypeMinimums.check(t, runPlans(t, plansOf(*numSeedsFlag, newDataTypePlan)))
}

func newDataTypePlan(seed uint64) *Plan {
	p := withRepairFlag(NewPlan(seed))
	useDataTypes(p)
	repeatFaultsDuringGC(p)
	return p
}

// TestDataTypesInPartitions runs counters and sets under repeated network partitions.
func TestDataTypesInPartitions(t *testing.T) {
	long.Test(t)
	p := NewPlan(repeatedPartitionOneIn - 1)
	useDataTypes(p)
	p.RepairInterval = 0 // rely on hints
	checkPlan(t, p)
}
