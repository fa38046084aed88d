package sim

import (
	"slices"
	"time"
)

// AddRecentRollback adds a fault that rolls one node's disk back to a recent snapshot, amid the
// other faults.
func (p *Plan) AddRecentRollback() {
	rng := p.rng("young copies")
	p.Faults = slices.DeleteFunc(p.Faults, func(f Fault) bool { return f.Kind == DiskWiped || f.Kind == DiskReverted })
	p.Faults = append(p.Faults, Fault{
		Kind: DiskReverted, At: p.Duration/4 + time.Duration(rng.Int64N(int64(p.Duration/2))),
		Duration: time.Duration(1+rng.IntN(3)) * time.Second,
		Nodes:    []int{rng.IntN(p.Nodes)},
		Amount:   pick(rng, 50*time.Millisecond, 300*time.Millisecond, time.Second, 2*time.Second, 5*time.Second),
	})
}

// rollbackLogMessage is logged by a node that detects a disk rollback.
const rollbackLogMessage = "disk rollback detected"

// snapshotTime returns when the snapshot for a DiskReverted fault is taken.
func (f Fault) snapshotTime() time.Duration {
	if f.Amount > 0 {
		return f.At - f.Amount
	}
	return f.At / 2
}
