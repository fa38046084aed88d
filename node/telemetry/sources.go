package telemetry

import "time"

// Source supplies the statistics of a node's components.
type Source interface {
	// Sample is called at every scrape. It must be fast and safe for concurrent use.
	Sample() Sample
}

// Sample holds the statistics of all components at one scrape.
//
// Each field is a struct, or a slice of structs, whose field tags define the metrics. A field with
// a metric tag is exported as that metric, and a field with a label tag supplies a label for the
// metrics of the same struct. A metric whose name ends in _total is a counter. Durations are
// exported in seconds.
type Sample struct {
	Info                []NodeInfo // the node's identity, as labels
	Node                Node
	Peers               []PeerStateCount // one entry per liveness state
	Hints               []Hints          // one entry per target node
	HintedHandoff       HintedHandoff
	Replication         []Replication
	BucketReplication   []BucketReplication
	Conflicts           []Conflicts    // one entry per last-write-wins bucket
	SiblingReads        []SiblingReads // one entry per bucket that has had such a read
	Repairs             Repairs        // anti-entropy
	Watermarks          []WatermarkAge
	Lag                 RepairLag // repair lag and tombstone garbage collection
	Archive             Archive   // backups
	GC                  GCBacklog
	GCWaits             []GCWait // one entry per cause
	Rebalance           Rebalance
	HealingStates       []HealingState
	HealingActions      []HealingActions
	Obstacles           []Obstacle
	Scrubs              Scrubs
	Gossip              Gossip
	Storage             Storage
	BucketSizes         []BucketSize // the largest buckets
	BucketQuotas        []BucketQuota
	UserQuotas          []UserQuota
	StorageFailures     []StorageFailure
	Transport           Transport
	Streams             []StreamTraffic // one entry per kind of node-to-node stream
	Sessions            Sessions        // clients' KV.Session streams
	BucketLoads         []BucketLoad
	UserLoads           []UserLoad
	Transactions        Transactions
	DynamoDBStreams     Streams
	Indexes             Indexes
	RejectedConnections []RejectedConnections
	Traces              Traces
}

// Traces counts the traces of sampled requests.
type Traces struct {
	Sent    uint64 `metric:"traces_sent_total" help:"Number of request traces that this node exported to the trace collector."`
	Dropped uint64 `metric:"traces_dropped_total" help:"Request traces that were dropped because the trace collector did not accept them in time."`
}

// RejectedConnections counts the connections that were closed for exceeding a limit, per port and
// limit.
type RejectedConnections struct {
	Port        string `label:"port"`
	Reason      string `label:"limit"`
	Connections uint64 `metric:"connections_rejected_total" help:"Connections that this node closed because there were too many connections (in total or from one public address), or because TLS handshakes were too slow or too numerous."`
}

// NodeInfo identifies the node, so that queries can select by name and zone.
type NodeInfo struct {
	Cluster string `label:"cluster"`
	Name    string `label:"name"`
	Version string `label:"version"`
	Zone    string `label:"zone"`
	// One is always 1. Only the labels carry information.
	One int `metric:"node_info" help:"Always 1. The labels identify this node."`
}

// Node holds node-wide metrics.
type Node struct {
	Ready                bool          `metric:"ready" help:"1 if the node is ready to serve requests."`
	Spare                bool          `metric:"spare" help:"1 if the node is not ready only because it is a spare."`
	Epoch                uint64        `metric:"epoch" help:"Current ring epoch (the version number of the cluster topology)."`
	UnderReplicated      int           `metric:"partitions_under_replicated" help:"Partitions with an owner that this node sees as down. While this node is streaming or rebuilding, its own partitions count too."`
	Unavailable          int           `metric:"partitions_unavailable" help:"Partitions with too few live owners for a strict quorum at some bucket's R or W, as seen by this node."`
	ClockAhead           time.Duration `metric:"clock_ahead_seconds" help:"Amount by which the hybrid logical clock is ahead of the physical clock."`
	RequestsInFlight     int64         `metric:"requests_in_flight" help:"Client requests in flight."`
	RequestBytesInFlight int64         `metric:"request_bytes_in_flight" help:"Total size of the client requests in flight, in bytes."`
	ConcurrencyLimit     int           `metric:"requests_pace" help:"Adaptive concurrency limit for single-item client requests. The limit falls when request latency rises."`
	RemoteLimit          int           `metric:"requests_pace_remote" help:"Adaptive concurrency limit for single-item client requests that wait for another datacenter."`
	AuditDropped         uint64        `metric:"audit_dropped_total" help:"Audit events that were dropped because they could not be written to the audit log file."`
	CertExpiresIn        time.Duration `metric:"certificate_expires_seconds" help:"Time until the node's certificate expires, or 0 if TLS is disabled."`
	CAExpiresIn          time.Duration `metric:"ca_expires_seconds" help:"Time until the earliest-expiring CA certificate in the chain of the node's certificate expires, or 0 if TLS is disabled."`
	CredentialExpiresIn  time.Duration `metric:"client_credential_expires_seconds" help:"Time until the first client certificate, token or access key that is in use on this node expires, or 0 if none expires soon."`
}

// PeerStateCount counts the other nodes that have one liveness state, such as alive or dead.
type PeerStateCount struct {
	State string `label:"state"`
	Nodes int    `metric:"peers" help:"Number of other nodes in each state, as seen by this node."`
}

// Hints describes the hints stored for one target.
type Hints struct {
	Target string        `label:"target"`
	Items  uint64        `metric:"hints" help:"Pending hints stored on this node, by target node."`
	Bytes  uint64        `metric:"hint_bytes" help:"Size of the pending hints stored on this node, by target node."`
	Oldest time.Duration `metric:"hint_oldest_seconds" help:"Age of the oldest pending hint stored on this node, by target node."`
}

// HintedHandoff holds the hinted handoff metrics.
type HintedHandoff struct {
	Delivered uint64 `metric:"hints_settled_total" help:"Number of hints that this node delivered and then deleted."`
	Bytes     uint64 `metric:"hint_settled_bytes_total" help:"Bytes delivered by hinted handoff."`
	Failed    uint64 `metric:"hint_failures_total" help:"Failed attempts to deliver a hint. The hint is retained for a retry."`
	Corrupt   uint64 `metric:"hints_corrupt" help:"Number of hints that this node skipped because they were unreadable. Only the latest hinted handoff to each target node is counted."`
}

// Conflicts counts the conflicts in one last-write-wins bucket.
type Conflicts struct {
	Bucket string `label:"bucket"`
	Count  uint64 `metric:"lww_conflicts_total" help:"Approximate number of versions that last-write-wins discarded although the winning write had not seen them. The coordinators of both writes may count the same conflict."`
}

// SiblingReads counts the reads that returned siblings in one bucket.
type SiblingReads struct {
	Bucket string `label:"bucket"`
	Count  uint64 `metric:"sibling_reads_total" help:"Reads for which this node returned more than one value of an item. Each item of a batch, query or scan counts as one read. A bucket appears after its first such read."`
}

// Repairs holds the anti-entropy metrics.
type Repairs struct {
	Exchanges          uint64        `metric:"repair_exchanges_total" help:"Anti-entropy exchanges started by this node."`
	Failed             uint64        `metric:"repair_exchanges_failed_total" help:"Anti-entropy exchanges that were started by this node and failed."`
	Partitions         uint64        `metric:"repair_partitions_total" help:"Partitions compared by anti-entropy."`
	PartitionsDiffered uint64        `metric:"repair_partitions_differed_total" help:"Partitions in which anti-entropy found differences between replicas."`
	Leaves             uint64        `metric:"repair_leaves_total" help:"Merkle tree leaves whose items were compared by anti-entropy."`
	Items              uint64        `metric:"repair_items_total" help:"Items compared by anti-entropy."`
	Fetched            uint64        `metric:"repair_items_fetched_total" help:"Items fetched from other nodes during anti-entropy repair."`
	Pushed             uint64        `metric:"repair_items_pushed_total" help:"Items sent to other nodes during anti-entropy repair."`
	ItemsRefused       uint64        `metric:"repair_items_refused_total" help:"Number of items that this node or its peer refused to store during anti-entropy exchanges."`
	LeavesRehashed     uint64        `metric:"repair_leaves_recounted_total" help:"Incorrect Merkle tree leaf hashes that this node detected and recomputed."`
	LogProofs          uint64        `metric:"repair_leaf_log_hits_total" help:"Large Merkle tree leaves whose differing keys anti-entropy found in the log of recent changes."`
	LogFallbacks       uint64        `metric:"repair_leaf_log_fallbacks_total" help:"Large Merkle tree leaves that anti-entropy read in full because the log of recent changes did not explain their difference."`
	Bytes              uint64        `metric:"repair_bytes_total" help:"Total size, in bytes, of the items that anti-entropy sent and fetched."`
	Rate               float64       `metric:"repair_rate_bytes_per_second" help:"Current rate limit for automatic repair. The limit falls when client latency rises."`
	ThrottledTime      time.Duration `metric:"repair_held_seconds_total" help:"Total time during which repair was throttled to protect client latency."`
	MaxExchangeAge     time.Duration `metric:"repair_oldest_seconds" help:"Time since this node's last anti-entropy exchange with a peer (the maximum over all peers)."`
}

// WatermarkAge describes the low watermark of one partition in one replication group.
type WatermarkAge struct {
	// N names the replication group, a set of buckets with the same replica placement.
	N         string        `label:"n"`
	Partition string        `label:"partition"`
	Age       time.Duration `metric:"watermark_age_seconds" help:"Repair lag of a partition, measured as the age of its low watermark. The low watermark is the timestamp up to which all replicas are known to be in sync."`
}

// RepairLag holds the metrics of repair lag, of the anti-entropy rounds that advance the low watermarks,
// and of tombstone garbage collection.
type RepairLag struct {
	MaxWatermarkAge      time.Duration `metric:"watermark_oldest_seconds" help:"Largest repair lag (age of the low watermark) among this node's partitions, or 0 if the node owns no partitions."`
	RebuildingPartitions int           `metric:"rebuilding_partitions" help:"Partitions whose local replica is excluded from quorums until the replica has been rebuilt from all other replicas."`
	Rounds               uint64        `metric:"rounds_total" help:"Anti-entropy rounds that this node has led to advance the low watermarks of partitions."`
	WatermarksAdvanced   uint64        `metric:"round_partitions_total" help:"Number of times that an anti-entropy round led by this node advanced a partition's low watermark."`
	AdvanceFailures      uint64        `metric:"round_partitions_failed_total" help:"Number of times that an anti-entropy round led by this node failed to advance a partition's low watermark."`
	ItemsPurged          uint64        `metric:"purged_items_total" help:"Items from which garbage collection purged a tombstone, old causal history or an expired value."`
	ItemsRemoved         uint64        `metric:"purged_items_removed_total" help:"Items that garbage collection removed entirely."`
	DiscardedBytes       uint64        `metric:"expired_discarded_bytes_total" help:"Bytes of expired values that were discarded before their purge, because the purge was overdue or the disk or a quota was short of space."`
	LeavesAwaitingGC     uint64        `metric:"purge_leaves" help:"Merkle tree leaves that contain data awaiting garbage collection, including data that cannot be removed yet."`
}

// GCBacklog describes the data that garbage collection has yet to purge.
type GCBacklog struct {
	QueuedItems uint64        `metric:"gc_queued_items" help:"Estimated number of items in this node's purge queue, including values that have yet to expire."`
	Oldest      time.Duration `metric:"gc_oldest_seconds" help:"How long the oldest deleted or expired item on this node has waited for garbage collection, or 0 if there is none."`
}

// GCWait reports whether garbage collection waits for one cause.
type GCWait struct {
	Cause   string `label:"cause"`
	Waiting bool   `metric:"gc_waiting" help:"1 if garbage collection waits for this cause, on this node or in a partition whose watermark rounds this node leads."`
}

// Archive holds the backup metrics. All gauges are 0 while backups are disabled.
type Archive struct {
	DataLossWindow time.Duration `metric:"archive_loss_seconds" help:"Potential data loss: how many seconds of recent writes would be lost if all nodes were destroyed now, or 0 if every write is archived."`
	SpoolBytes     uint64        `metric:"archive_spool_bytes" help:"Total size, in bytes, of the changes that are queued on this node's disk for upload to the backup archive."`
	Uploads        uint64        `metric:"archive_uploads_total" help:"Objects uploaded to the backup archive by this node."`
	FailedAttempts uint64        `metric:"archive_uploads_failed_total" help:"Failed attempts by this node to reach the backup archive or upload to it."`
	FullBackupAge  time.Duration `metric:"archive_base_age_seconds" help:"Longest time since the last full backup, among the partitions that this node backs up."`

	Unrestorable bool `metric:"archive_unrestorable" help:"1 if the last archive check found that the latest writes cannot be restored. One node runs the check; the others report 0."`
	CheckFailed  bool `metric:"archive_check_failed" help:"1 if this node runs the archive check and could not list or read the archive."`

	DrillAge          time.Duration `metric:"drill_age_seconds" help:"Time since the last restore drill, or since backups were enabled if no drill has run."`
	DrillFailed       bool          `metric:"drill_failed" help:"1 if the last restore drill failed."`
	BucketsMissingRPO int           `metric:"buckets_rpo_missed" help:"Buckets whose potential data loss currently exceeds their recovery point objective (RPO)."`
	BucketsMissingRTO int           `metric:"buckets_rto_missed" help:"Number of buckets whose estimated restore time exceeds their recovery time objective (RTO). The estimate is based on the last restore drill."`
}

// Rebalance describes this node's rebalance progress.
type Rebalance struct {
	InProgress     bool   `metric:"ring_moving" help:"1 while a rebalance is in progress."`
	Ranges         int    `metric:"transfer_ranges" help:"Token ranges that this node must stream from other nodes in the current ring epoch."`
	RangesDone     int    `metric:"transfer_ranges_done" help:"Token ranges that this node has finished streaming from other nodes in the current ring epoch."`
	RangesMissing  int    `metric:"transfer_ranges_missing" help:"Token ranges that this node owns, or gains in the current rebalance, and for which it lacks the data."`
	BytesRemaining int64  `metric:"transfer_bytes_left" help:"Estimated number of bytes that this node still has to stream from other nodes."`
	Bytes          uint64 `metric:"transfer_bytes_total" help:"Total size, in bytes, of the items that this node received during rebalances."`
	Items          uint64 `metric:"transfer_items_total" help:"Items streamed to this node during rebalances."`
	Errors         uint64 `metric:"transfer_errors_total" help:"Failed attempts to stream a token range from a node that owns it."`
}

// Scrubs holds the scrub and quarantine metrics.
type Scrubs struct {
	VerifiedBytes       uint64        `metric:"scrub_bytes_total" help:"Total size, in bytes, of the stored records that scrubbing has verified."`
	VerifiedRecords     uint64        `metric:"scrub_records_total" help:"Stored records verified by scrubbing."`
	Quarantined         uint64        `metric:"scrub_damaged_total" help:"Corrupt records that were detected and quarantined."`
	Repaired            uint64        `metric:"scrub_mended_total" help:"Corrupt items that were repaired from the other replicas."`
	AwaitingRepair      uint64        `metric:"scrub_waiting" help:"Corrupt items whose last repair attempt failed. This node's replicas of these items are excluded from quorums."`
	QuarantineBytes     uint64        `metric:"scrub_quarantine_bytes" help:"Bytes of corrupt records held in quarantine."`
	QuarantineEvictions uint64        `metric:"scrub_quarantine_dropped_total" help:"Corrupt records that were discarded because the quarantine had no space for them."`
	TimeSinceLastPass   time.Duration `metric:"scrub_age_seconds" help:"Time since the last complete scrub pass, or since the first pass began if none has completed."`
}

// Gossip counts rejected gossip and process stalls.
type Gossip struct {
	ForeignCluster   uint64 `metric:"gossip_foreign_total" help:"Gossip packets and streams that were rejected because they came from another cluster."`
	InvalidMessages  uint64 `metric:"gossip_garbage_total" help:"Packets and streams that were rejected because they were not valid gossip messages."`
	RefusedNodes     uint64 `metric:"gossip_refused_nodes_total" help:"Incoming gossip announcements that this node rejected."`
	AddressConflicts uint64 `metric:"gossip_address_conflicts_total" help:"Number of times that nodes at two different addresses announced the same node ID."`
	Rejoins          uint64 `metric:"gossip_rejoins_total" help:"Successful reconnections to nodes that had been unreachable."`
	Encrypted        bool   `metric:"gossip_sealed" help:"1 if gossip packets are encrypted."`
	Stalls           uint64 `metric:"stalls_total" help:"Number of times that this process stalled, for example because of swapping or a paused virtual machine."`
}

// Storage holds the metrics of the storage engine and its disk.
type Storage struct {
	DiskBytes           uint64        `metric:"storage_disk_bytes" help:"Disk space used by the storage engine."`
	WALBytes            uint64        `metric:"storage_wal_bytes" help:"Size of the write-ahead log."`
	MemTableBytes       uint64        `metric:"storage_memtable_bytes" help:"Memory used by the memtables."`
	CacheBytes          int64         `metric:"storage_cache_bytes" help:"Memory used by the block cache."`
	CacheHits           int64         `metric:"storage_cache_hits_total" help:"Block cache hits."`
	CacheMisses         int64         `metric:"storage_cache_misses_total" help:"Block cache misses."`
	ItemCacheBytes      int64         `metric:"storage_item_cache_bytes" help:"Memory used by the item cache."`
	ItemCacheHits       int64         `metric:"storage_item_cache_hits_total" help:"Item cache hits."`
	ItemCacheMisses     int64         `metric:"storage_item_cache_misses_total" help:"Item cache misses."`
	Flushes             int64         `metric:"storage_flushes_total" help:"Memtables flushed to disk."`
	Compactions         int64         `metric:"storage_compactions_total" help:"Completed compactions."`
	ReadAmplification   int           `metric:"storage_read_amplification" help:"Read amplification: the maximum number of sorted runs that a read must check."`
	L0Files             int64         `metric:"storage_l0_files" help:"Files in level 0 of the LSM tree, waiting for compaction."`
	RecordsExamined     uint64        `metric:"storage_records_examined_total" help:"Records that reads and scans visited in the storage engine, including deleted and overwritten records that a scan skipped."`
	BytesRead           uint64        `metric:"storage_read_bytes_total" help:"Uncompressed size of the records that reads and scans visited, whether on disk or in the block cache. Excludes compactions."`
	CompactionDebtBytes uint64        `metric:"storage_compaction_debt_bytes" help:"Estimated bytes of pending compaction work."`
	WriteDelay          time.Duration `metric:"storage_write_delay_seconds_total" help:"Total time for which this node delayed client writes because compactions were behind."`
	WALWritten          uint64        `metric:"storage_wal_written_bytes_total" help:"Bytes written to the write-ahead log."`
	FlushWritten        uint64        `metric:"storage_flush_written_bytes_total" help:"Bytes written by memtable flushes."`
	CompactionWritten   uint64        `metric:"storage_compaction_written_bytes_total" help:"Bytes written by compactions."`
	Fsyncs              uint64        `metric:"storage_fsyncs_total" help:"Number of fsync calls on the write-ahead log."`
	FsyncTime           time.Duration `metric:"storage_fsync_seconds_total" help:"Time spent in fsync calls on the write-ahead log."`
	DiskFree            uint64        `metric:"disk_free_bytes" help:"Free space on the disk that holds the data directory, or 0 if unknown."`
	DiskReserve         uint64        `metric:"disk_reserve_bytes" help:"Free space below which the node rejects writes, or 0 if unknown."`
	DiskFull            bool          `metric:"disk_full" help:"1 if the node is rejecting writes because free disk space is below the reserved minimum."`
	DiskFullRejections  uint64        `metric:"disk_full_refusals_total" help:"Writes that this node rejected because its disk was full. Includes writes from both clients and other nodes."`
	DiskStall           time.Duration `metric:"disk_stall_seconds" help:"How long the disk has been stalled, or 0. A stall begins when writes make no progress for a second, and ends when an fsync takes less than that."`
	Failed              bool          `metric:"storage_failed" help:"1 if the storage engine has stopped after a fatal disk error."`
}

// BucketSize is the size of one bucket on this node.
type BucketSize struct {
	Bucket string `label:"bucket"`
	Bytes  int64  `metric:"bucket_bytes" help:"Uncompressed size of the keys and values that this node stores for a bucket. Only the node's 32 largest buckets are reported."`
}

// StorageFailure describes a recent storage failure of this node or a peer.
type StorageFailure struct {
	Member string        `label:"member"`
	Age    time.Duration `metric:"storage_failure_age_seconds" help:"Time since a member stopped after a disk error. The member's peers report it for an hour, and so does the member after a restart."`
}

// Transport holds the metrics of requests between nodes.
type Transport struct {
	InFlight      int    `metric:"peer_requests_in_flight" help:"Outgoing peer requests that are awaiting a reply."`
	Queued        int    `metric:"peer_requests_queued" help:"Outgoing peer requests that are waiting in the send queue."`
	Frames        uint64 `metric:"peer_frames_sent_total" help:"Number of frames (batches of requests) that this node sent to other nodes."`
	Requests      uint64 `metric:"peer_requests_sent_total" help:"Requests sent to other nodes. Divide by the number of frames sent to get the average batch size."`
	Connects      uint64 `metric:"peer_connects_total" help:"Connections opened to other nodes, including initial connections and reconnections."`
	Overloads     uint64 `metric:"peer_overloads_total" help:"Node-to-node requests that were rejected because the sender's or the receiver's queue was full."`
	Expired       uint64 `metric:"peer_expired_total" help:"Peer requests that this node dropped because their deadline had passed."`
	HellosRefused uint64 `metric:"peer_hellos_refused_total" help:"Peer handshakes that this node rejected because they came from another cluster or were addressed to another node."`
}

// StreamTraffic counts the request and reply bytes on one kind of peer stream.
type StreamTraffic struct {
	Stream   string `label:"stream"`
	Sent     uint64 `metric:"peer_sent_bytes_total" help:"Bytes of requests sent to other nodes, before compression, by stream type. The bulk stream carries repair traffic, hinted handoff traffic and large messages."`
	Received uint64 `metric:"peer_received_bytes_total" help:"Bytes of replies received from other nodes, after decompression, by stream type."`
	Saved    uint64 `metric:"peer_compression_saved_bytes_total" help:"Bytes that compression between datacenters saved on the requests that this node sent and on their replies, by stream type. Subtract it from the sum of the sent and received bytes to get the size of the frames on the network."`
}

// Sessions holds the metrics of client sessions, which multiplex calls on one stream.
type Sessions struct {
	Open             int64  `metric:"sessions" help:"Open client sessions."`
	UnsentReplyBytes int64  `metric:"session_reply_bytes" help:"Total size, in bytes, of the replies that are waiting to be sent on client sessions."`
	Frames           uint64 `metric:"session_frames_total" help:"Number of frames (batches of API calls) that this node received on client sessions."`
	Calls            uint64 `metric:"session_calls_total" help:"API calls received on client sessions. Divide by the number of frames received to get the average batch size."`
}

// Indexes describes a node's secondary indexes and the index queries that it coordinates.
type Indexes struct {
	Building        int64  `metric:"index_builds" help:"Secondary indexes that this node has not finished building."`
	Candidates      uint64 `metric:"index_candidates_total" help:"Items that this node read for index queries."`
	StaleCandidates uint64 `metric:"index_stale_candidates_total" help:"Items that an index query read but omitted, because they had changed or expired."`
	DegradedQueries uint64 `metric:"index_degraded_queries_total" help:"Reads of a DynamoDB global index that succeeded without a majority of some partition, and may have missed items."`
	Repaired        uint64 `metric:"index_entries_repaired_total" help:"Missing or stale index entries that scrubs found and corrected."`
}

// Transactions describes the transactions that a node coordinates or recovers.
type Transactions struct {
	Committed    uint64 `metric:"transactions_committed_total" help:"Transactions that this node committed."`
	Rejected     uint64 `metric:"transactions_rejected_total" help:"Transactions that this node rejected, typically for an unmet condition."`
	Conflicts    uint64 `metric:"transaction_conflicts_total" help:"Attempts of transactions that ended in a conflict."`
	TimedOut     uint64 `metric:"transaction_timeouts_total" help:"Overdue attempts that this node aborted in order to proceed."`
	StuckLocks   int64  `metric:"transaction_stuck_locks" help:"Overdue locks on this node that the last recovery pass failed to resolve."`
	StuckRecords int64  `metric:"transaction_stuck_records" help:"Overdue transaction records on this node that the last recovery pass failed to finish."`
}

// Streams describes the DynamoDB streams that a node publishes.
type Streams struct {
	Lag time.Duration `metric:"dynamodb_stream_lag_seconds" help:"Time for which a write has waited for a complete publication pass, in the slowest DynamoDB stream shard that this node publishes."`
}

// BucketQuota describes a bucket that has a size quota.
type BucketQuota struct {
	Bucket    string  `label:"bucket"`
	MaxBytes  uint64  `metric:"bucket_quota_bytes" help:"The size quota or limit that a bucket is closest to, if it has any."`
	UsedRatio float64 `metric:"bucket_quota_used_ratio" help:"The used part of that quota or limit in the whole cluster. From 1, the bucket rejects writes that add data."`
}

// UserQuota describes one limit of a user's rate quota.
type UserQuota struct {
	User      string  `label:"user"`
	Limit     string  `label:"limit"`
	UsedRatio float64 `metric:"user_quota_used_ratio" help:"The load that the user offers to the whole cluster, including rejected requests, divided by its limit on requests or on bytes."`
	Charged   uint64  `metric:"user_quota_charged_total" help:"Requests or bytes that this node has charged to the user's rate quota."`
}

// Replication holds the replication lag for the loss of one datacenter.
type Replication struct {
	Datacenter string        `label:"source"`
	Lag        time.Duration `metric:"replication_lag_seconds" help:"Upper bound on the age of the acknowledged writes that would be lost with the source datacenter. Covers the buckets that have replicas in other datacenters."`
}

// BucketReplication is like Replication, for one bucket that has an RPO.
type BucketReplication struct {
	Datacenter string        `label:"source"`
	Bucket     string        `label:"bucket"`
	Lag        time.Duration `metric:"bucket_replication_lag_seconds" help:"Replication lag of a bucket that has a recovery point objective (RPO) and replicas outside the source datacenter."`
	RPO        time.Duration `metric:"bucket_replication_rpo_seconds" help:"The bucket's RPO, for comparison with its replication lag."`
}
