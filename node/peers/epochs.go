package peers

import (
	"context"
	"errors"
	"fmt"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// epochErrorMetadataKey is the key under which a stale-epoch error's metadata holds the current
// ring epoch of the node that rejected the request.
const epochErrorMetadataKey = "epoch"

// EpochNumber returns this node's ring epoch. It returns 0 before bootstrap, when the node cannot
// serve any request.
func (p *Peers) EpochNumber() uint64 {
	if e := p.view.Epoch(); e != nil {
		return e.Number
	}
	return 0
}

// FetchEpoch durably advances this node's ring to at least epoch, without waiting for gossip. It
// fetches the cluster metadata from the node that referred to the epoch, which should have it. If
// that node does not have the epoch either, FetchEpoch fails after one attempt.
func (p *Peers) FetchEpoch(ctx context.Context, from ring.NodeID, epoch uint64) error {
	if p.EpochNumber() >= epoch {
		return nil
	}
	select {
	case p.fetchEpochSem <- struct{}{}:
		defer func() { <-p.fetchEpochSem }()
	case <-ctx.Done():
		return rpcerr.NotReady("timed out fetching ring epoch %d; this node is still at epoch %d",
			epoch, p.EpochNumber())
	}
	if p.EpochNumber() >= epoch {
		return nil
	}
	if from == p.view.Self() {
		return rpcerr.NotReady("this node has no peer from which to fetch ring epoch %d", epoch)
	}
	if err := p.PullMetadata(ctx, from); err != nil {
		return rpcerr.NotReady("failed to fetch ring epoch %d from node %s: %v", epoch, p.view.Name(from), err)
	}
	if localEpoch := p.EpochNumber(); localEpoch < epoch {
		return rpcerr.NotReady(
			"node %s announced ring epoch %d, but the metadata that it sent is still at epoch %d",
			p.view.Name(from), epoch, localEpoch)
	}
	return nil
}

// PullMetadata fetches a peer's cluster metadata and merges it. The peer replies at once with its
// current copy, even if it is in the middle of saving a change.
func (p *Peers) PullMetadata(ctx context.Context, from ring.NodeID) error {
	return p.pullMetadata(ctx, p.pool.Call, from)
}

// PullMetadataBulk is like PullMetadata but uses the bulk stream, which carries large messages
// separately from small requests.
func (p *Peers) PullMetadataBulk(ctx context.Context, from ring.NodeID) error {
	return p.pullMetadata(ctx, p.pool.CallBulk, from)
}

func (p *Peers) pullMetadata(ctx context.Context, send callFunc, from ring.NodeID) error {
	ctx, cancel := context.WithTimeout(ctx, p.requestTimeout)
	defer cancel()
	pull := &peerpb.PullState{Fingerprint: p.metadataManager.Fingerprint()}
	reply, err := p.callVia(ctx, send, from, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_PullState{PullState: pull}})
	if err == nil && !reply.GetPullState().GetIdentical() {
		_, err = p.metadataManager.MergeRemote(ctx, reply.GetPullState().GetDocument())
	}
	return err
}

// RejectStaleEpoch returns the error for a request that was routed with the outdated ring epoch
// reqEpoch, and counts the rejection in the metrics.
func (p *Peers) RejectStaleEpoch(reqEpoch uint64, epoch *ring.Epoch) error {
	p.metrics.RecordStaleEpoch()
	return &coordinator.StaleEpochError{Node: p.view.Self(), Epoch: epoch.Number, Err: &rpcerr.Fault{
		Code: codes.Aborted, Reason: pb.Reason_REASON_STALE_EPOCH,
		Message: fmt.Sprintf("the request uses outdated ring epoch %d; the current epoch is %d",
			reqEpoch, epoch.Number),
		Metadata: map[string]string{epochErrorMetadataKey: strconv.FormatUint(epoch.Number, 10)},
	}}
}

// ConvertStaleEpochError converts a stale-epoch error from node id to a
// *coordinator.StaleEpochError, and returns other errors unchanged. If the peer's epoch is newer,
// it wakes the background metadata fetcher, so this node catches up regardless of how the caller
// handles the error.
func (p *Peers) ConvertStaleEpochError(id ring.NodeID, err error) error {
	f, ok := errors.AsType[*rpcerr.Fault](err)
	if !ok || f.Reason != pb.Reason_REASON_STALE_EPOCH {
		return err
	}
	epoch, parseErr := strconv.ParseUint(f.Metadata[epochErrorMetadataKey], 10, 64)
	if parseErr != nil {
		return err
	}
	if epoch > p.EpochNumber() {
		p.metadataFetcher.Wake()
	}
	return &coordinator.StaleEpochError{Node: id, Epoch: epoch, Err: f}
}

// RequireSameEpoch returns an error unless reqEpoch, the sender's ring epoch, equals the current
// one. It is called for requests that use partition numbers or assume an unchanged ring: watermark
// rounds, anti-entropy sessions and watermark reports. The sender retries a rejected request at the
// new epoch.
func (p *Peers) RequireSameEpoch(current *ring.Epoch, reqEpoch uint64) error {
	switch {
	case reqEpoch > current.Number:
		return rpcerr.NotReady("the request uses ring epoch %d, but this node is still at epoch %d",
			reqEpoch, current.Number)
	case reqEpoch < current.Number:
		return p.RejectStaleEpoch(reqEpoch, current)
	}
	return nil
}
