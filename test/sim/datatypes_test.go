package sim

import (
	"slices"
	"testing"
	"time"

	"github.com/starling-db/starling/test/long"
)

// useDataTypes replaces most of a plan's workload with counters and sets.
func useDataTypes(p *Plan) {
	p.DataTypes, p.Repair, p.Sessions = true, 10*time.Second, p.Sessions[:1]
}

// extendUntilFolding lengthens a plan and repeats its network partitions and crashes 100 s later.
// By then, nodes are folding (compacting) the counters' per-writer totals and purging tombstones.
func extendUntilFolding(p *Plan) {
	const delay = 100 * time.Second
	for _, f := range p.Faults {
		if slices.Contains([]FaultKind{Isolate, Minority, Bridge, OneWay, Flap, LostReplies, Crash}, f.Kind) {
			f.At += delay
			p.Faults = append(p.Faults, f)
		}
	}
	p.Length += delay
}

// TestDataTypes runs counters and sets under the faults and topology changes of each seed.
func TestDataTypes(t *testing.T) {
	long.Test(t)
	runSeeds(t, *seeds, func(*Plan) bool { return true }, func(p *Plan) {
		useDataTypes(p)
		extendUntilFolding(p)
	})
}

// TestDataTypesInPartitions runs counters and sets under repeated network partitions.
func TestDataTypesInPartitions(t *testing.T) {
	long.Test(t)
	p := NewPlan(repeatedPartitionEvery - 1)
	useDataTypes(p)
	p.Repair = 0 // rely on hints; also disables backups, whose key file TestPlanted lacks
	for _, v := range simulate(t, p).Violations {
		t.Error(v)
	}
}
