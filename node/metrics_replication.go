package node

import (
	"time"

	"github.com/starling-db/starling/node/telemetry"
)

// addReplicationStats adds the replication lag to a sample. To limit the number of series, only
// buckets with an RPO get their own.
func (m metricSource) addReplicationStats(s *telemetry.Sample) {
	snap := m.n.view.Snapshot()
	worst := make(map[string]time.Duration)
	lags, _ := m.n.replicationLag.Lags()
	for _, l := range lags {
		b, exists := snap.Bucket(l.Bucket)
		if !exists || l.Unreplicated || b.Restore != nil {
			continue
		}
		// Even if the bound is unknown, no write is older than its bucket.
		safeBefore := time.UnixMilli(max(l.SafeBeforeMs, b.CreatedAt.Millis()))
		lag := max(m.n.clock.WallTime().Sub(safeBefore), 0)
		worst[l.Datacenter] = max(worst[l.Datacenter], lag)
		if b.RPO > 0 {
			s.BucketReplication = append(s.BucketReplication,
				telemetry.BucketReplication{Datacenter: l.Datacenter, Bucket: b.Name, Lag: lag, RPO: b.RPO})
		}
	}
	for datacenter, lag := range worst {
		s.Replication = append(s.Replication, telemetry.Replication{Datacenter: datacenter, Lag: lag})
	}
}
