package replag

import (
	"encoding/binary"
	"hash/fnv"
	"time"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/ring"
)

// Staleness returns an age such that the replicas that this node owns at an epoch have every write of a
// replication group that was acknowledged longer ago. It does not block.
func (m *Monitor) Staleness(epoch uint64, group int) (age time.Duration, known bool) {
	before := m.provenBefore(epoch, group)
	// The monotonic clock stops while the machine is suspended, and the wall clock can be set back.
	// Round(0) selects the wall clock.
	return max(time.Since(before), time.Since(before.Round(0))), !before.IsZero()
}

// provenBefore returns the latest bound of a group, or zero if there is none for the epoch.
func (m *Monitor) provenBefore(epoch uint64, group int) time.Time {
	c := &m.latest.Load().local
	if c.epoch != epoch || group >= len(c.provenBefore) {
		return time.Time{}
	}
	return c.provenBefore[group]
}

// canIgnore reports whether the proofs for this node's replicas in a group hold without the silent nodes' reports.
func (m *Monitor) canIgnore(silent []ring.NodeID, e *ring.Epoch, group int, isPastRingChange bool) bool {
	if len(silent) == 0 {
		return true
	}
	// No higher level would be sound. Only its coordinator tracks a write, so if that node is silent, no
	// report shows that this node lacks the write, however many replicas have acknowledged it.
	scope := coordinator.BoundScope{Epoch: e, Group: group, W: 1, DefaultW: 1, IsPastRingChange: isPastRingChange}
	for p := range m.replicas(e, group) {
		scope.Partition = p
		if !scope.CanIgnore(silent) {
			return false
		}
	}
	return true
}

// bucketsHash returns the value of peerpb.DeliveryReport.BucketsHash.
func bucketsHash(snap *metadata.Snapshot) uint64 {
	h := fnv.New64a()
	var id [8]byte
	for _, b := range snap.Buckets() {
		binary.BigEndian.PutUint64(id[:], b.ID)
		h.Write(id[:])
	}
	return h.Sum64()
}
