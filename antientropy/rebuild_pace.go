package antientropy

import (
	"context"

	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// RebuildObserver receives the progress of a session that rebuilds replicas. Its methods may be called
// concurrently.
type RebuildObserver interface {
	// OnBytes is called with the size of each batch of items that the session transfers.
	OnBytes(n int)
	// OnPartitionSynced is called when the session has finished a partition that differed.
	OnPartitionSynced(GroupPartition)
}

// paceAsRebuild makes the session report to the stream limiter, if it is part of a rebuild.
func (sess *session) paceAsRebuild() {
	if sess.scope.RebuildObserver != nil {
		opts := *sess.opts
		opts.Peer = rebuildPeer{opts.Peer, opts.Budget.Stream}
		sess.opts = &opts
	}
}

// reportSynced tells the observer of a rebuild that the current partition is synced.
func (sess *session) reportSynced(group int) {
	if observer := sess.scope.RebuildObserver; observer != nil {
		observer.OnPartitionSynced(GroupPartition{group, sess.currentPartition})
	}
}

// rebuildPeer reports the time that requests take, and the peer's client latency, to the stream limiter.
type rebuildPeer struct {
	Peer
	limiter *budget.StreamLimiter
}

func (p rebuildPeer) Call(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	defer p.limiter.TrackFetch()()
	reply, err := p.Peer.Call(ctx, id, epoch, req)
	// The replies do not say whether the peer has clients, so a rebuild always begins with slow start.
	if items, ranges := reply.GetCompareItems(), reply.GetCompareRanges(); items != nil || ranges != nil {
		p.limiter.ObserveSourceLoad(budget.Load{Active: true, Timed: true, Slow: items.GetSlow() || ranges.GetSlow()})
	}
	return reply, err
}

func (p rebuildPeer) Push(ctx context.Context, id ring.NodeID, items []storage.MergeRequest) []error {
	defer p.limiter.TrackFetch()()
	return p.Peer.Push(ctx, id, items)
}
