package transfer

import (
	"context"
	"sync"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

const (
	// maxConcurrentQueries is the maximum number of nodes queried for their progress at once.
	maxConcurrentQueries = 8
	// maxRangesPerQuery is the maximum number of ranges in one query for a node's streaming
	// progress (a ReadMoves request).
	maxRangesPerQuery = 4096
)

// PollCommitBlockers queries the other nodes' progress, updates tracker, and returns the obstacles
// to committing the rebalance. It does not wait for permanently removed members.
func (mv *Mover) PollCommitBlockers(ctx context.Context, tracker *CompletionTracker) []ring.Block {
	mv.queryCompletion(ctx, tracker, nil)
	for id, d := range mv.opts.Metadata.Snapshot().Departed {
		if d.HandedOffOrDead {
			tracker.StopWaitingForEpoch(id)
		}
	}
	isDown := func(id ring.NodeID) bool { return id != mv.opts.Self && !mv.opts.Members.Alive(id) }
	return tracker.commitBlockers(isDown, mv.opts.Metadata.Snapshot().WaivedQuorums(tracker.epoch))
}

// queryCompletion asks nodes which ranges they have finished streaming, and records the replies in
// tracker. drop lists the ranges that this node wants to delete. A node is asked only if its
// progress matters for deleting those ranges or for committing the rebalance. Unreachable nodes are
// queried again on the next call.
func (mv *Mover) queryCompletion(ctx context.Context, tracker *CompletionTracker, drop []Range) {
	tracker.forgetWaitingForSpace()
	sem := make(chan struct{}, maxConcurrentQueries)
	var wg sync.WaitGroup
	for id, ranges := range tracker.PendingQueries(drop) {
		if id != mv.opts.Self && !mv.opts.Members.Alive(id) {
			continue
		}
		sem <- struct{}{}
		wg.Go(func() {
			defer func() { <-sem }()
			if err := mv.queryNodeCompletion(ctx, tracker, id, ranges); err != nil && ctx.Err() == nil {
				mv.opts.Logger.Debug("failed to get the range streaming progress of a node",
					"node", mv.opts.Members.Name(id), "error", err)
			}
		})
	}
	wg.Wait()
}

// queryNodeCompletion asks node id which of the ranges it has finished streaming, and records the
// replies in tracker. It sends a request even if ranges is empty, to learn the node's ring epoch.
func (mv *Mover) queryNodeCompletion(
	ctx context.Context, tracker *CompletionTracker, id ring.NodeID, ranges []RangeQuery,
) error {
	for first := true; first || len(ranges) > 0; first = false {
		batch := ranges[:min(len(ranges), maxRangesPerQuery)]
		ranges = ranges[len(batch):]
		reply, err := mv.queryCompletedRanges(ctx, id, &peerpb.ReadMoves{Moves: rangesToProto(batch)})
		if err != nil {
			return err
		}
		tracker.RecordReply(id, reply.GetEpoch(), batch, reply.GetComplete())
		if reply.GetWaitsForSpace() {
			tracker.recordWaitingForSpace(id)
		}
	}
	return nil
}

// queryCompletedRanges asks a node, which may be this one, which ranges it has finished streaming.
func (mv *Mover) queryCompletedRanges(
	ctx context.Context, id ring.NodeID, req *peerpb.ReadMoves,
) (*peerpb.ReadMovesReply, error) {
	if id == mv.opts.Self {
		return mv.HandleReadMoves(req)
	}
	ctx, cancel := context.WithTimeout(ctx, mv.opts.RequestTimeout)
	defer cancel()
	reply, err := mv.opts.Peers.CallBulk(ctx, id, &peerpb.PeerRequest{
		Epoch: mv.opts.Metadata.Epoch().Number, Body: &peerpb.PeerRequest_ReadMoves{ReadMoves: req},
	})
	return reply.GetReadMoves(), err
}

func rangesToProto(moves []RangeQuery) []*peerpb.RangeMove {
	out := make([]*peerpb.RangeMove, len(moves))
	for i, c := range moves {
		out[i] = &peerpb.RangeMove{
			N: uint32(c.Group), FirstToken: c.FirstToken, LastToken: c.LastToken, Origin: c.OriginEpoch,
			Sources: uint32(c.Need.Any), CoveringSources: uint32(c.Need.Covering),
		}
	}
	return out
}

// HandleReadMoves reports which of the requested ranges this node has finished streaming.
func (mv *Mover) HandleReadMoves(req *peerpb.ReadMoves) (*peerpb.ReadMovesReply, error) {
	if len(req.GetMoves()) > maxRangesPerQuery {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"too many range transfers in the request: %d (maximum %d)", len(req.GetMoves()), maxRangesPerQuery)
	}
	queried := make([]RangeQuery, len(req.GetMoves()))
	for i, r := range req.GetMoves() {
		queried[i] = RangeQuery{Need: SourceNeed{int(r.GetSources()), int(r.GetCoveringSources())}, Transfer: storage.Transfer{
			FirstToken: r.GetFirstToken(), LastToken: r.GetLastToken(), Group: int(min(r.GetN(), 1<<16)),
			OriginEpoch: r.GetOrigin(),
		}}
		if err := queried[i].Validate(); err != nil {
			return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
		}
	}
	// Read the epoch first, so that the list of completed ranges is at least as recent as the
	// reported epoch.
	epoch := mv.opts.Metadata.Epoch().Number
	markers, err := mv.opts.Store.TransferLog().Completed()
	if err != nil {
		return nil, err
	}
	return &peerpb.ReadMovesReply{
		Epoch: epoch, Complete: CompletedRangeIndexes(markers, queried),
		WaitsForSpace: mv.streamer.stats.missingSpace() > 0,
	}, nil
}
