package node

import (
	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/node/telemetry"
)

// addGCStats adds the backlog of garbage collection, and what it waits for, to a sample.
func (m metricSource) addGCStats(s *telemetry.Sample) {
	status := m.n.admin.GCStatus()
	s.GC = telemetry.GCBacklog{QueuedItems: status.QueuedItems, Oldest: status.Oldest}
	for _, cause := range antientropy.WaitCauses {
		_, waiting := status.Waits[cause]
		s.GCWaits = append(s.GCWaits, telemetry.GCWait{Cause: string(cause), Waiting: waiting})
	}
}
