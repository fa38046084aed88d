package backup

import (
	"context"
	"io"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/restore"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/auth"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Options are the dependencies of a Service.
type Options struct {
	Config   Config
	Self     ring.NodeID
	Store    *storage.Store
	Clock    *causal.Clock
	Metadata *metadata.Manager // cluster metadata
	Log      *slog.Logger
	FS       vfs.FS
	Now      func() time.Time
	Rand     io.Reader
	// OpenStore opens the store at an archive address.
	OpenStore func(address string, o store.Options) (*store.Store, error)

	// BucketUsage returns the cluster-wide sizes of buckets by ID, and omits those that are unknown.
	BucketUsage func(ctx context.Context, ids []uint64) map[uint64]storage.Usage
	// FormerWs returns, by bucket ID, the values that W had during or shortly before the failure of one of the members.
	FormerWs func(members []ring.NodeID) map[uint64][]int

	Access   *auth.Manager  // users and permissions
	Budget   *budget.Budget // throttles background work under client load
	Members  Members
	Status   Status // this node's startup state and clock health
	Peers    Peers
	Prober   Prober           // sends this node's archiving progress to its peers
	Rounds   Rounds           // watermark rounds
	Sessions restore.Sessions // anti-entropy sessions
	Purger   Purger           // tombstone garbage collection

	Restored *restore.RestoredBuckets // the restores whose items this node has
}

// Members is this node's view of the other members.
type Members interface {
	// Responsive reports whether another node responds to requests.
	Responsive(ring.NodeID) bool
	// GossipDead reports whether gossip considers a node dead.
	GossipDead(ring.NodeID) bool
	// IsFirstLiveMember reports whether this node is the first live node in the ring's member list.
	// That node runs the tasks that only one member needs to run.
	IsFirstLiveMember() bool
	// Name returns a node's display name.
	Name(ring.NodeID) string
}

// Status reports whether this node has finished starting, and whether its clock can be trusted.
type Status interface {
	// HasStartedServing is false until the node can coordinate writes.
	HasStartedServing() bool
	// CheckClock returns an error if the wall clock cannot be trusted.
	CheckClock(context.Context) error
	// ClockConfirmed reports whether background jobs may end segments and name objects by the wall time.
	ClockConfirmed() bool
}

// Peers sends requests to other nodes.
type Peers interface {
	// CallBackground sends a request of bulk work and returns the reply. workTimeout limits the peer's
	// work on the request, but not the time on the network.
	CallBackground(
		ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest, workTimeout time.Duration,
	) (*peerpb.PeerReply, error)
	// CallBulk sends a request without delaying client traffic.
	CallBulk(context.Context, ring.NodeID, *peerpb.PeerRequest) (*peerpb.PeerReply, error)
}

// Prober pings other nodes. Each ping and each reply carries its sender's archiving progress.
type Prober interface {
	// BroadcastBackupProgress pings all live members, so that they learn this node's archiving
	// progress right away. It does nothing in a very large cluster.
	BroadcastBackupProgress(context.Context)
}

// Rounds runs the watermark rounds, which advance the partitions' low watermarks.
type Rounds interface {
	// LedPartitions returns the partitions for which this node leads the watermark rounds. This
	// node also writes their full backups.
	LedPartitions() []antientropy.GroupPartition
	// ExpediteRounds starts the next watermark rounds early. It is needed because a full backup
	// requires a low watermark that is later than the time at which backups were enabled.
	ExpediteRounds()
	// Assignment is like LedPartitions, and adds the nodes that each partition's rounds need.
	Assignment() antientropy.RoundAssignment
	// MayBeUp is false for a node that makes rounds fail because it is down.
	MayBeUp(ring.NodeID) bool
	// RunPartialRound synchronizes partitions without the silent nodes, up to a second after the given time.
	// The result is empty if that is not possible yet.
	RunPartialRound(
		ctx context.Context, parts antientropy.RoundAssignment, silent []ring.NodeID, after causal.HLC,
	) antientropy.PartialRound
}

// Purger collects tombstones.
type Purger interface {
	// TriggerPurge signals that more tombstones may be eligible for garbage collection.
	TriggerPurge()
}
