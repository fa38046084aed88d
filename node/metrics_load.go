package node

import "github.com/starling-db/starling/node/telemetry"

// addLoadStats adds the requests and bytes by bucket and by user.
func (m metricSource) addLoadStats(s *telemetry.Sample) {
	buckets, users := m.n.load.Totals()
	for _, t := range buckets {
		s.BucketLoads = append(s.BucketLoads, telemetry.BucketLoad{Bucket: t.Label, Requests: t.Requests, Bytes: t.Bytes})
	}
	for _, t := range users {
		s.UserLoads = append(s.UserLoads, telemetry.UserLoad{User: t.Label, Requests: t.Requests, Bytes: t.Bytes})
	}
}
