package transfer

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// streamRetryDelay is the delay before streaming restarts after a local storage error.
const streamRetryDelay = 5 * time.Second

// Peers sends requests to other nodes and reports epoch mismatches.
type Peers interface {
	// CallBackground sends a request of bulk work and returns the reply. workTimeout limits the peer's
	// work on the request, but not the time on the network.
	CallBackground(
		ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest, workTimeout time.Duration,
	) (*peerpb.PeerReply, error)
	// CallBulk sends a request on the peer stream for large messages and waits for the reply.
	CallBulk(ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest) (*peerpb.PeerReply, error)
	// ConvertStaleEpochError handles an error from peer id. If the peer rejected the request
	// because its ring epoch was outdated, it converts the error to its local form. Other errors
	// are returned unchanged.
	ConvertStaleEpochError(id ring.NodeID, err error) error
	// RejectStaleEpoch returns the error for a request that was routed with an outdated ring epoch.
	RejectStaleEpoch(reqEpoch uint64, current *ring.Epoch) error
}

// MoverOptions holds the dependencies of a Mover.
type MoverOptions struct {
	Self     ring.NodeID
	Store    *storage.Store
	Clock    *causal.Clock
	Metadata *metadata.Manager
	Members  interface {
		Members
		Alive(ring.NodeID) bool
	}
	Peers      Peers
	Watermarks interface {
		Watermarks
		// ClearRange durably deletes the watermarks of a range.
		ClearRange(ctx context.Context, r Range) error
	}
	// AwaitsRestoredItems reports whether the local replica at a token is still fetching the items of a
	// restore that it missed.
	AwaitsRestoredItems func(group int, token ring.Token) bool

	Budget         *budget.Budget // rate limits for background work
	RequestTimeout time.Duration  // limits each query for a peer's streaming progress
	// Rand provides jitter. It must be safe for concurrent use.
	Rand   *rand.Rand
	Logger *slog.Logger
}

// Mover performs one node's part of a rebalance. It streams the ranges that the node gains, serves
// pages to other new owners, and drops the ranges that the node no longer owns. The caller must
// stop StreamRanges and CleanUpRanges of one epoch before starting those of the next, because a
// range must never be dropped and streamed at the same time.
type Mover struct {
	opts        MoverOptions
	catalog     metadataCatalog
	streamer    *Streamer
	ownerWriter OwnerWriter // set by SetOwnerWriter
	cleanup     cleanupStats
	// plannedEpoch is the last epoch for which streaming tasks were computed, and streamingEpoch is
	// the epoch of the current or most recent stream.
	plannedEpoch, streamingEpoch atomic.Uint64
	incompletePartitions         atomic.Pointer[incompleteSet] // owned partitions that still lack data
	gainedPartitions             atomic.Pointer[gainedSet]     // nil if the node gains none
	// lastServedNanos is the Unix time at which this node last received a valid page request.
	lastServedNanos atomic.Int64
}

// NewMover returns an idle Mover.
func NewMover(o MoverOptions) *Mover {
	mv := &Mover{opts: o, catalog: metadataCatalog{o.Metadata}}
	mv.streamer = New(Options{
		Store: o.Store, Fetcher: mv, Members: o.Members, Catalog: mv.catalog, Watermarks: o.Watermarks,
		Clock: o.Clock, Budget: o.Budget, Logger: o.Logger,
	})
	return mv
}

// StreamRanges streams all ranges that epoch e assigns to this node, retrying until ctx is done.
// lost is the set of nodes whose replicas an operator has declared lost; they are not read.
func (mv *Mover) StreamRanges(ctx context.Context, e *ring.Epoch, quorums []ring.Quorums, lost map[ring.NodeID]bool) {
	for ; ctx.Err() == nil; workers.Sleep(ctx, streamRetryDelay) {
		tasks, err := mv.pendingTasks(e, quorums, lost, mv.opts.Rand.Uint64())
		if err != nil {
			mv.opts.Logger.Error("cannot start range streaming", "error", err)
			return
		}
		mv.incompletePartitions.Store(newIncompleteSet(e, tasks))
		mv.gainedPartitions.Store(mv.newGainedSet(e, tasks))
		if len(tasks) == 0 {
			mv.plannedEpoch.Store(e.Number)
			return
		}
		mv.opts.Logger.Info("streaming token ranges from their current owners", "epoch", e.Number, "ranges", len(tasks))
		mv.streamingEpoch.Store(e.Number)
		mv.plannedEpoch.Store(e.Number)
		if streamErr := mv.streamer.Stream(ctx, e.Number, tasks); streamErr != nil && ctx.Err() == nil {
			retrylog.Warn(mv.opts.Logger, "range streaming failed; will retry", "error", streamErr)
		}
	}
}

// pendingTasks returns the ranges that this node must still stream at epoch e. It does not use the
// nodes in lost as sources. rotation shifts the order of tasks and sources to spread the load.
func (mv *Mover) pendingTasks(
	e *ring.Epoch, quorums []ring.Quorums, lost map[ring.NodeID]bool, rotation uint64,
) ([]Task, error) {
	markers, err := mv.opts.Store.TransferLog().Completed()
	if err != nil {
		return nil, err
	}
	tasks := Plan(e, mv.opts.Self, quorums, markers, func(id ring.NodeID) bool { return lost[id] }, rotation)
	snap := mv.opts.Metadata.Snapshot()
	dead := snap.DeclaredDead(e)
	// Waived quorums still set the number of sources above, so their surviving copies are all read.
	MarkOptionalSources(tasks, e, WithoutWaived(quorums, snap.WaivedQuorums(e)), func(id ring.NodeID) bool { return dead[id] })
	return tasks, nil
}

// StreamProgress returns the streamer's progress. A later epoch can make an unfinished stream
// unnecessary, as when a rebalance is aborted. StreamProgress then reports zero ranges.
func (mv *Mover) StreamProgress() Progress {
	p := mv.streamer.Progress()
	if mv.plannedEpoch.Load() > mv.streamingEpoch.Load() && p.CompletedRanges < p.PlannedRanges {
		p.PlannedRanges, p.CompletedRanges, p.BytesLeft = 0, 0, 0
	}
	return p
}

// RebalanceProgress returns this node's rebalance progress in the current ring epoch.
func (mv *Mover) RebalanceProgress() *pb.MoveProgress {
	return mv.ProgressForEpochs(mv.plannedEpoch.Load(), mv.streamingEpoch.Load())
}

// ProgressForEpochs returns this node's rebalance progress. Both arguments are ring epochs: planned
// is the last one for which this node computed the ranges to stream, and streaming is the last one
// in which it started to stream a range.
func (mv *Mover) ProgressForEpochs(planned, streaming uint64) *pb.MoveProgress {
	snap := mv.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() {
		return &pb.MoveProgress{}
	}
	p := mv.streamer.Progress()
	out := &pb.MoveProgress{
		Epoch: snap.Epoch.Number, Bytes: p.FetchedBytes, Error: p.LastError, MissingSpaceBytes: p.MissingSpaceBytes,
		DataBytes: mv.opts.Store.Metrics().DiskBytes,
		Leftovers: uint32(len(LeftoverRanges(snap.Epoch, mv.opts.Self, snap.DistinctQuorums(), mv.HasData))),
	}
	switch epoch := snap.Epoch.Number; {
	case epoch > 0 && planned != epoch: // StreamRanges has not computed this epoch's tasks yet
		tasks, err := mv.pendingTasks(snap.Epoch, snap.DistinctQuorums(), snap.LostNodes(), 0)
		if out.Ranges = uint32(len(tasks)); err != nil {
			out.Error = err.Error()
		}
	case streaming == epoch:
		out.Ranges, out.RangesDone, out.BytesLeft =
			uint32(p.PlannedRanges), uint32(p.CompletedRanges), uint64(max(p.BytesLeft, 0))
		if out.RangesDone < out.Ranges {
			pace := mv.opts.Budget.Stream.Pace()
			if p.MissingSpaceBytes > 0 {
				pace.Limit = budget.LimitDiskSpace
			}
			out.BytesPerSecond, out.Limit = pace.BytesPerSecond, string(pace.Limit)
			out.TimeLeftMs = p.timeLeft(pace, mv.opts.Clock.WallTime()).Milliseconds()
		}
	}
	for _, h := range mv.opts.Store.HintStore().Stats() {
		out.Hints += uint64(h.Items)
	}
	return out
}
