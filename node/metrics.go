package node

import (
	"slices"
	"time"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/node/telemetry"
)

// metricSource converts the statistics of the components to the telemetry types that /metrics
// exports.
type metricSource struct{ n *Node }

// Sample collects the component statistics for /metrics.
func (m metricSource) Sample() telemetry.Sample {
	n := m.n
	replay, gossip := n.hintReplayer.Stats(), n.membership.Stats()
	s := telemetry.Sample{
		Info: []telemetry.NodeInfo{
			{Cluster: n.cfg.Cluster, Name: n.cfg.Name, Version: Version, Zone: n.cfg.Zone, One: 1},
		},
		Node: m.nodeStats(), Peers: m.peerCounts(), Hints: m.hintStats(),
		HintedHandoff: telemetry.HintedHandoff{
			Delivered: replay.Delivered, Bytes: replay.DeliveredBytes, Failed: replay.Failed,
			Corrupt: uint64(max(0, replay.CorruptHints)),
		},
		Repairs: m.RepairStats(), Scrubs: m.ScrubStats(), Rebalance: m.RebalanceStats(),
		Lag: m.LagStats(), Watermarks: m.Watermarks(),
		Archive: telemetry.Archive(n.backup.Monitor.Stats()),
		Gossip: telemetry.Gossip{
			ForeignCluster: gossip.ForeignClusterTraffic, InvalidMessages: gossip.InvalidTraffic,
			RefusedNodes:     gossip.RefusedNodes,
			AddressConflicts: gossip.AddressConflicts, Rejoins: gossip.Rejoins, Encrypted: gossip.Encrypted,
			Stalls: n.failureDetector.NumStalls(),
		},
		Storage: m.storageStats(), Transport: m.transportStats(), Streams: m.streamStats(),
		Sessions: n.kv.SessionStats(), Transactions: n.transactions.Stats(), Indexes: n.indexes.Stats(),
		DynamoDBStreams: n.streamStats(),
		RejectedConnections: slices.Concat(n.connRejections.client.Stats(), n.connRejections.http.Stats(),
			n.connRejections.peer.Stats(), n.connRejections.api.Stats()),
	}
	m.addLoadStats(&s)
	m.addGCStats(&s)
	m.addHealingStats(&s)
	m.addReplicationStats(&s)
	m.addQuotaStats(&s)
	for name, age := range n.view.StorageFailures() {
		s.StorageFailures = append(s.StorageFailures, telemetry.StorageFailure{Member: name, Age: age})
	}
	for _, b := range n.admin.LocalConflictCounts() {
		s.Conflicts = append(s.Conflicts, telemetry.Conflicts{Bucket: b.GetBucket(), Count: b.GetCount()})
	}
	for _, b := range n.admin.LocalSiblingCounts() {
		s.SiblingReads = append(s.SiblingReads, telemetry.SiblingReads{Bucket: b.GetBucket(), Count: b.GetReads()})
	}
	for _, size := range n.diskGrowth.LargestBuckets() {
		if b, exists := n.metadataManager.Snapshot().BucketByID(size.ID); exists {
			s.BucketSizes = append(s.BucketSizes, telemetry.BucketSize{Bucket: b.Name, Bytes: size.Bytes})
		}
	}
	if n.traceExporter != nil {
		s.Traces.Sent, s.Traces.Dropped = n.traceExporter.Counts()
	}
	return s
}

func (m metricSource) nodeStats() telemetry.Node {
	out := telemetry.Node{
		Ready: m.n.status.NotReadyReason() == "", Spare: m.n.status.IsSpare(), ClockAhead: m.n.clock.AheadOfWallTime(),
		ConcurrencyLimit: m.n.admission.AdaptiveLimit(),
		RemoteLimit:      m.n.admission.Remote.Limit(),
	}
	health := m.n.admin.LocalPartitionHealth()
	out.UnderReplicated, out.Unavailable = int(health.GetUnderReplicated()), int(health.GetUnavailable())
	out.AuditDropped = m.n.audit.NumDropped()
	out.RequestsInFlight, out.RequestBytesInFlight = m.n.admission.InFlight()
	now := m.n.opts.Now()
	if certManager := m.n.tls.certs; certManager != nil {
		v := certManager.Validity()
		out.CertExpiresIn, out.CAExpiresIn = v.Expires.Sub(now), v.CAExpires.Sub(now)
	}
	if expiring := m.n.accessControl.Manager().ExpiringTokens(now); len(expiring) > 0 {
		out.CredentialExpiresIn = time.UnixMilli(expiring[0].GetExpiresMs()).Sub(now)
	}
	if e := m.n.metadataManager.Epoch(); e != nil {
		out.Epoch = e.Number
	}
	return out
}

func (m metricSource) peerCounts() (out []telemetry.PeerStateCount) {
	counts := make(map[membership.State]int)
	for _, member := range m.n.metadataManager.Snapshot().Members() {
		if member.ID != m.n.id {
			counts[m.n.failureDetector.State(member.ID)]++
		}
	}
	for _, state := range []membership.State{membership.Alive, membership.Suspect, membership.Dead, membership.Left} {
		out = append(out, telemetry.PeerStateCount{State: state.String(), Nodes: counts[state]})
	}
	return out
}

func (m metricSource) hintStats() []telemetry.Hints {
	var out []telemetry.Hints
	for _, h := range m.n.admin.LocalHints() {
		out = append(out, telemetry.Hints{
			Target: h.Target, Items: h.Items, Bytes: h.Bytes, Oldest: time.Duration(h.OldestMs) * time.Millisecond,
		})
	}
	return out
}

func (m metricSource) storageStats() telemetry.Storage {
	s, space := m.n.store.Metrics(), m.n.store.SpaceStats()
	return telemetry.Storage{
		DiskBytes: s.DiskBytes, WALBytes: s.WALBytes, MemTableBytes: s.MemTableBytes, CacheBytes: s.CacheBytes,
		WALWritten: s.WALBytesWritten, FlushWritten: s.BytesFlushed, CompactionWritten: s.BytesCompacted,
		Fsyncs: s.Fsync.Count, FsyncTime: s.Fsync.Sum,
		CacheHits: s.CacheHits, CacheMisses: s.CacheMisses, Flushes: s.Flushes, Compactions: s.Compactions,
		RecordsExamined: s.RecordsExamined, BytesRead: s.BytesRead,
		ReadAmplification: s.ReadAmplification, L0Files: s.LevelZeroTables, CompactionDebtBytes: s.CompactionDebtBytes,
		WriteDelay:     s.WriteDelay,
		ItemCacheBytes: s.ItemCacheBytes, ItemCacheHits: s.ItemCacheHits, ItemCacheMisses: s.ItemCacheMisses,
		DiskFree: space.FreeBytes, DiskReserve: space.ReserveBytes,
		DiskFull: space.Full, DiskFullRejections: space.RejectedWrites,
		Failed: m.n.store.Err() != nil, DiskStall: m.n.store.Stalls().Duration(),
	}
}

func (m metricSource) transportStats() telemetry.Transport {
	requests, bulk, served := m.n.peerPool.Stats(false), m.n.peerPool.Stats(true), m.n.transportSrv.Stats()
	return telemetry.Transport{
		InFlight: requests.InFlight + bulk.InFlight, Queued: requests.Queued + bulk.Queued,
		Frames: requests.Frames + bulk.Frames, Requests: requests.Requests + bulk.Requests,
		Connects:  requests.Connects + bulk.Connects,
		Overloads: requests.Overloads + bulk.Overloads + served.Overloads, Expired: served.Expired,
		HellosRefused: served.HellosRefused,
	}
}

func (m metricSource) streamStats() []telemetry.StreamTraffic {
	requests, bulk := m.n.peerPool.Stats(false), m.n.peerPool.Stats(true)
	return []telemetry.StreamTraffic{
		{Stream: "requests", Sent: requests.BytesSent, Received: requests.BytesReceived, Saved: requests.BytesSaved},
		{Stream: "bulk", Sent: bulk.BytesSent, Received: bulk.BytesReceived, Saved: bulk.BytesSaved},
	}
}
