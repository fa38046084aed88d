// Package repair runs the protocols of package antientropy on a node. It derives their plans from
// the cluster metadata, sends and serves their peer requests, and applies their results to the
// replica watermarks.
//
// The Sessions type compares and repairs replicas with another owner. The Rounds type leads
// watermark rounds and takes part in them. The Rebuilder type restores replicas that may have lost
// data and are therefore excluded from quorums.
package repair

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/gc"
	"github.com/starling-db/starling/antientropy/rollback"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Members describes the other nodes.
type Members interface {
	Name(ring.NodeID) string
	// MayRespond reports whether a node is up or only slow.
	MayRespond(ring.NodeID) bool
	// FullyHealthy reports whether the node's health is coordinator.Up.
	FullyHealthy(ring.NodeID) bool
	// IsDiskFull reports whether a node is known to reject writes that add data.
	IsDiskFull(ring.NodeID) bool
	// IsDistant reports whether the round trip to a node is long enough to limit throughput.
	IsDistant(ring.NodeID) bool
}

// Peers sends requests to other nodes and keeps the ring epochs of both sides consistent.
type Peers interface {
	// CallBackground sends a request of bulk work and returns the reply. workTimeout limits the peer's
	// work on the request, but not the time on the network.
	CallBackground(
		ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest, workTimeout time.Duration,
	) (*peerpb.PeerReply, error)
	// SendState sends req, a Handoff of the given state, as bulk work.
	SendState(ctx context.Context, id ring.NodeID, state causal.State, req *peerpb.PeerRequest) error
	// EpochNumber returns this node's epoch, or 0 before bootstrap.
	EpochNumber() uint64
	// RequireSameEpoch returns an error if a request's epoch, reqEpoch, is not the current epoch.
	RequireSameEpoch(current *ring.Epoch, reqEpoch uint64) error
	// FetchEpoch brings this node's ring up to at least the given epoch. The parameter from names a
	// node that already has that epoch.
	FetchEpoch(ctx context.Context, from ring.NodeID, epoch uint64) error
}

// ClockBound raises the upper bound of the hybrid logical clock. The bound is stored on disk and
// the clock issues no timestamp above it, so that timestamps do not repeat after a restart.
type ClockBound interface {
	RaiseUpperBound(ctx context.Context, wanted causal.HLC) error
}

// Handovers tracks the partitions that this node has lost but not yet handed over.
type Handovers interface {
	// HandoverPending reports whether this node may hold writes that the partition's owners lack,
	// apart from hints.
	HandoverPending(e *ring.Epoch, partition, group int) bool
}

// Metrics counts the peer timestamps that the clock rejects.
type Metrics interface {
	RecordPeerClockRejection()
}

// Options holds the dependencies that Sessions, Rounds and Rebuilder share.
type Options struct {
	Self             ring.NodeID
	Store            *storage.Store
	Clock            *causal.Clock
	ClockBound       ClockBound
	ClockConfirmed   func() bool          // reports whether background jobs may take timestamps
	Metadata         *metadata.Manager    // provides the cluster metadata
	FailureDetector  *membership.Detector // failure detector for the other nodes
	Members          Members
	Peers            Peers
	Handovers        Handovers
	Streams          antientropy.Streams
	Hints            antientropy.HintCounter
	RepairLog        antientropy.RepairLog
	Watermarks       *watermark.Table
	RollbackDetector *rollback.Detector // detects a rollback of this node's disk
	Purger           *gc.Purger         // purges tombstones after a watermark round
	Budget           *budget.Budget     // limits the rate, concurrency and time of day of repair
	// Interval is the time between scheduled anti-entropy sessions with a peer, and between the
	// watermark rounds of a partition. Zero disables both.
	Interval       time.Duration
	RequestTimeout time.Duration
	// Stopping is canceled when the node starts to shut down.
	Stopping context.Context
	// Rand provides jitter. It must be safe for concurrent use.
	Rand    *rand.Rand
	Metrics Metrics
	Logger  *slog.Logger
}
