// Package repair runs the protocols of package antientropy on a node. It derives their plans from
// the cluster metadata, sends and serves their peer requests, and applies their results to the
// replica watermarks.
//
// Sessions compares and repairs replicas with another owner. Rounds leads and takes part in
// watermark rounds. Rebuilder restores the replicas that are excluded from quorums because they may
// have lost data.
package repair

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/starling-db/starling/antientropy/gc"
	"github.com/starling-db/starling/antientropy/rollback"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Members describes the other nodes.
type Members interface {
	Name(ring.NodeID) string
	// Health returns a node's health as used for request routing. Up reports whether that is
	// coordinator.Up.
	Health(ring.NodeID) coordinator.Health
	FullyHealthy(ring.NodeID) bool
}

// Peers sends requests to other nodes and keeps the ring epochs of both sides consistent.
type Peers interface {
	CallBulk(ctx context.Context, id ring.NodeID, req *pb.PeerRequest) (*pb.PeerReply, error)
	// EpochNumber returns this node's epoch, or 0 before bootstrap.
	EpochNumber() uint64
	// RequireSameEpoch rejects a request that was planned at an epoch other than current.
	RequireSameEpoch(current *ring.Epoch, reqEpoch uint64) error
	// FetchEpoch advances this node's ring to at least epoch, which the given node has.
	FetchEpoch(ctx context.Context, from ring.NodeID, epoch uint64) error
}

// ClockBound raises the persisted upper bound of the hybrid logical clock.
type ClockBound interface {
	RaiseUpperBound(ctx context.Context, wanted causal.HLC) error
}

// Metrics counts the peer timestamps that the clock rejects.
type Metrics interface {
	RecordPeerClockRejection()
}

// Options holds the dependencies that Sessions, Rounds and Rebuilder share.
type Options struct {
	Self       ring.NodeID
	Store      *storage.Store
	Clock      *causal.Clock
	ClockBound ClockBound
	State      *metadata.Manager
	Detector   *membership.Detector
	Members    Members
	Peers      Peers
	Watermarks *watermark.Table
	Rollback   *rollback.Detector
	Purger     *gc.Purger
	Budget     *budget.Budget
	// Interval is the time between scheduled sessions with a peer, and between the watermark rounds
	// of a partition. Zero disables both.
	Interval       time.Duration
	RequestTimeout time.Duration
	// Stopping is canceled when the node starts to shut down.
	Stopping context.Context
	// Rand provides jitter. It must be safe for concurrent use.
	Rand    *rand.Rand
	Metrics Metrics
	Logger  *slog.Logger
}
