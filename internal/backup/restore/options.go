package restore

import (
	"context"
	"log/slog"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Options are the dependencies of a node's Planner and Restorer.
type Options struct {
	NodeName string
	DataDir  string
	Self     ring.NodeID
	Store    *storage.Store
	Clock    *causal.Clock
	Metadata *metadata.Manager // cluster metadata
	Log      *slog.Logger
	FS       vfs.FS
	Now      func() time.Time

	Members  Members
	Status   Status
	Peers    Peers
	Sessions Sessions
	Restored *RestoredBuckets // the restores whose items this node has
	Throttle *Throttle

	// OpenArchive returns the root of this node's archive, and its key.
	OpenArchive func(context.Context) (*store.Store, archive.Key, error)
	// IsArchivedOrTriggerUpload reports, without blocking, whether the archive is complete up to the end
	// of a second. If it is not, the members are prompted to upload their logs.
	IsArchivedOrTriggerUpload func(at causal.HLC) bool
	// BackUpBucket writes this node's part of the full backup of a restored bucket.
	BackUpBucket func(context.Context, *metadata.Snapshot, *metadata.Bucket) error

	// PeerReport returns a peer's latest report, or nil. PeerReports returns those of all peers. The
	// reports must not be modified.
	PeerReport  func(ring.NodeID) *peerpb.ArchiveReport
	PeerReports func() map[ring.NodeID]*peerpb.ArchiveReport
	// LastContact returns when a peer last contacted this node.
	LastContact func(ring.NodeID) time.Time
	// FailureGracePeriod is how long a restore waits for a dead member.
	FailureGracePeriod time.Duration
}

// Members is this node's view of the other members.
type Members interface {
	// Responsive reports whether another node responds to requests.
	Responsive(ring.NodeID) bool
	// IsFirstLiveMember reports whether this node runs the tasks that only one member needs to run.
	IsFirstLiveMember() bool
	// Name returns a node's display name.
	Name(ring.NodeID) string
}

// Status reports the state of this node.
type Status interface {
	// HasStartedServing is false until the node serves its peers.
	HasStartedServing() bool
	// ClockConfirmed reports whether background jobs may rely on the wall time.
	ClockConfirmed() bool
}

// Peers sends requests to other nodes.
type Peers interface {
	// CallBackground sends a request of bulk work and returns the reply. workTimeout limits the peer's
	// work on the request, but not the time on the network.
	CallBackground(
		ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest, workTimeout time.Duration,
	) (*peerpb.PeerReply, error)
}

// Sessions runs anti-entropy sessions.
type Sessions interface {
	// RepairBucket runs an anti-entropy session for a bucket with another owner.
	RepairBucket(ctx context.Context, id ring.NodeID, bucket uint64) error
}
