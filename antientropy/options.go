// Package antientropy finds and repairs differences between replicas that read repair and hinted
// handoff missed. See DeCandia et al., "Dynamo" (SOSP 2007), section 4.7.
//
// In a session, two owners compare their Merkle trees from the root down. For the leaves that
// differ, or for the keys that a large leaf's log names, they exchange item hashes. Each then sends
// the states that the other lacks.
//
// Merging states is lossless and idempotent, so an interrupted session is simply restarted. Runner
// schedules and initiates sessions, and Responder serves the other side.
//
// A watermark round (Round, driven by RoundLeader) proves that all owners of a partition have every
// write up to some timestamp, which allows them to purge tombstones. Rebuild tracks a replica that
// may have lost data until it has synced with every other owner.
//
// This package holds the protocols. Its subpackages do the rest:
//   - repair runs the protocols on a node.
//   - watermark maintains the replica watermarks.
//   - gc purges tombstones and dropped buckets.
//   - scrub finds corrupt records.
//   - rollback detects disk rollbacks.
//
// See docs/internals/anti-entropy.md for the design.
package antientropy

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// These constants limit the size of one message. A Responder rejects a request that exceeds any of
// the exported limits.
const (
	MaxRootsPerRequest     = 4096 // partitions per request
	MaxTreeNodesPerRequest = 1024 // Merkle tree nodes per request
	MaxRangesPerRequest    = 1024 // single buckets' leaves per request
	MaxHashesPerPage       = 1024 // item hashes per request
	// maxBatchBytes and maxBatchItems keep batches of item states small, so that the batches do not
	// noticeably delay client requests.
	maxBatchBytes = 256 << 10 // a larger state is still sent
	maxBatchItems = 512       // states per batch
)

// Store is the subset of *storage.Store that anti-entropy uses.
type Store interface {
	Get(ctx context.Context, k storage.Key) (causal.State, error)
	Merge(ctx context.Context, merges []storage.MergeRequest) []error
	WatermarksFor(group int, token uint64) storage.Watermarks
	MerkleTrees() *storage.MerkleTrees
}

// SharedReplicationGroup describes the data that two nodes share in one replication group: the group's
// buckets, and the partitions that both nodes own.
type SharedReplicationGroup struct {
	// Group identifies the replication group.
	Group int
	// Buckets holds the bucket IDs in ascending order.
	Buckets []uint64
	// Policies[i] is the conflict policy of Buckets[i].
	Policies []causal.Policy
	// Partitions holds the partition numbers in ascending order.
	Partitions []int
}

// SyncPlan lists all the buckets and partitions that two nodes both own at an epoch.
type SyncPlan struct {
	Epoch uint64 // ring epoch from which the plan was computed
	// PartitionBits is log2 of the number of partitions. It is at most storage.LeafBits.
	PartitionBits int
	Groups        []SharedReplicationGroup // one entry per replication group in which the nodes share data
}

// Peer is the transport to other owners. Blocking methods return promptly once ctx is done.
type Peer interface {
	// Call sends req to a node and returns the reply. epoch is the ring epoch that the caller used
	// to build the request.
	Call(ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest) (*peerpb.PeerReply, error)
	// Push sends items to a node and returns one error per item: nil once the item is merged and
	// fsynced, or ErrItemRejected if the node refuses that particular item.
	Push(ctx context.Context, id ring.NodeID, items []storage.MergeRequest) []error
	// ObserveTimestamp advances the local clock to a timestamp received from a peer. If it returns
	// an error, the caller must reject the data that carried the timestamp.
	ObserveTimestamp(causal.HLC) error
}

// ErrItemRejected indicates that a node refuses an item and that retrying will not help.
var ErrItemRejected = errors.New("antientropy: the item was rejected")

// Planner determines which peers a Runner syncs with, and which buckets and partitions it compares.
type Planner interface {
	// Plan returns the buckets and partitions that this node and a peer both own. The plan may be
	// empty.
	Plan(ring.NodeID) SyncPlan
	// ScheduledPeers returns the nodes with which this node initiates sessions. Only one node of
	// each pair initiates.
	ScheduledPeers() []ring.NodeID
}

// Members describes the other nodes.
type Members interface {
	// Name returns a node's display name for log messages.
	Name(ring.NodeID) string
	// FullyHealthy reports whether a node is reachable.
	FullyHealthy(ring.NodeID) bool
	// IsDiskFull reports whether a node is known to reject writes that add data.
	IsDiskFull(ring.NodeID) bool
	// IsDistant reports whether the round trip to a node is long enough to limit throughput.
	IsDistant(ring.NodeID) bool
}

// StaleReplicaHandler is notified when a local replica is stale: the replica may have missed a delete, and
// another owner may already have purged the tombstone.
type StaleReplicaHandler interface {
	// OnStaleReplica is called when a peer's GC threshold for a partition exceeds the local low watermark.
	// The peer may then have purged tombstones that this replica never received. Unless this node
	// is a new owner, this means that the local replica has lost data.
	OnStaleReplica(part GroupPartition, gcThreshold causal.HLC)
}

// Streams reports the progress of range streaming to this node.
type Streams interface {
	// BeingStreamed returns those of the partitions that a moving stream has yet to deliver.
	BeingStreamed(group int, partitions []int) []int
}

// RepairLog adds repaired items to the backup log if a change feed may have missed their writes.
type RepairLog interface {
	// LogRepair is called after target has, or may have, stored m, whose OldestRepaired is not zero. It may block.
	LogRepair(ctx context.Context, target ring.NodeID, m *storage.MergeRequest)
}

// Options configures a Runner.
type Options struct {
	Store        Store
	Peer         Peer
	Planner      Planner
	Members      Members
	StaleHandler StaleReplicaHandler
	// Hints, if not nil, lets scheduled sessions wait for hinted handoff to the peer or to Self.
	Hints HintCounter
	// RepairLog, if not nil, learns of the writes that sessions deliver to the peer or to Self.
	RepairLog RepairLog
	// Streams, if not nil, lets background sessions skip the partitions that this node is streaming.
	Streams Streams
	Self    ring.NodeID
	// Interval is the time between scheduled anti-entropy sessions with a peer, with 5% jitter.
	// Zero disables scheduled sessions.
	Interval time.Duration
	// Budget provides the rate limit and the repair window (the time of day in which background
	// repair may run). When the window closes, a scheduled session stops after its current request.
	// The next session starts over, which is cheap for the data that is already in sync.
	Budget *budget.Budget

	Now func() time.Time
	// Rand provides scheduling jitter. The Runner serializes its calls.
	Rand   *rand.Rand
	Logger *slog.Logger
}

const (
	// maxStartDelay bounds the random delay before a peer's first session or a partition's first
	// watermark round.
	maxStartDelay = 30 * time.Second
	// retryDelay is the base delay after a failed session or watermark round.
	retryDelay = 30 * time.Second
	// pollInterval is how often the schedulers check for due sessions and rounds.
	pollInterval = time.Second
)
