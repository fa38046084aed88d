package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// refusalMetadataKey is the error metadata key under which a node reports why it refused to serve a
// page of streamed items.
const refusalMetadataKey = "pull"

// refusalReasons maps the wire values of refusalMetadataKey to errors.
var refusalReasons = map[string]error{
	"rebuilding": ErrRebuilding, "damaged": ErrCorruptRange, "bucket": ErrUnknownBucket,
}

// toStreamError converts an error from serving a page of items to the RPC error for the requester.
func toStreamError(err error) error {
	for reason, sentinel := range refusalReasons {
		if errors.Is(err, sentinel) {
			f := rpcerr.NotReady("%v", err)
			f.Metadata = map[string]string{refusalMetadataKey: reason}
			return f
		}
	}
	if errors.Is(err, ErrInvalidPage) {
		return rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	return err
}

// FetchPage requests a page of items from node id, a current owner of the range. It uses the peer
// stream for background work, so that it does not delay client requests.
func (mv *Mover) FetchPage(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PullRange,
) (*peerpb.PullRangeReply, error) {
	reply, err := mv.opts.Peers.CallBackground(ctx, id, &peerpb.PeerRequest{
		Epoch: epoch, Body: &peerpb.PeerRequest_PullRange{PullRange: req},
	}, pageTimeout)
	if f, ok := errors.AsType[*rpcerr.Fault](err); ok {
		err = mv.opts.Peers.ConvertStaleEpochError(id, err)
		if sentinel := refusalReasons[f.Metadata[refusalMetadataKey]]; sentinel != nil {
			return nil, fmt.Errorf("%w: %w", sentinel, err)
		}
	}
	return reply.GetPullRange(), err
}

// HandlePullRange serves a page of items to a node that is streaming a range. It first checks that
// this node has reached the request's epoch. From then on, this node rejects writes that were
// routed with the old ring, which would bypass the new owners. Every such write that it has
// acknowledged is therefore already stored and will be streamed.
func (mv *Mover) HandlePullRange(
	ctx context.Context, from ring.NodeID, epoch uint64, req *peerpb.PullRange,
) (*peerpb.PullRangeReply, error) {
	r, err := ParseRange(req)
	if err != nil {
		return nil, toStreamError(err)
	}
	if err := mv.validatePageRequest(from, epoch, r); err != nil {
		return nil, err
	}
	if mv.opts.AwaitsRestoredItems(r.Group, ring.Token(r.FirstToken)) {
		return nil, toStreamError(ErrRebuilding)
	}
	mv.lastServedNanos.Store(mv.opts.Clock.WallTime().UnixNano())
	source := PageServer{Store: mv.opts.Store, Catalog: mv.catalog}
	reply, err := source.ReadPage(ctx, r, req)
	if err == nil {
		// Check again: if ownership changed during the read, the data may be partly deleted.
		err = mv.validatePageRequest(from, epoch, r)
	}
	if err != nil {
		return nil, toStreamError(err)
	}
	load := mv.opts.Budget.RecordPeerRepairRead()
	reply.ClientTraffic, reply.Clients, reply.Slow = load.Active, load.Timed, load.Slow
	return reply, nil
}

// validatePageRequest checks the request's epoch, and verifies that this node is a current owner of
// the range and that the requester is a current or future owner.
func (mv *Mover) validatePageRequest(from ring.NodeID, epoch uint64, r storage.Transfer) error {
	e := mv.opts.Metadata.Epoch()
	first, last := ring.Token(r.FirstToken), ring.Token(r.LastToken)
	switch e.FenceRange(epoch, first, last, r.Group) {
	case ring.Stale:
		return mv.opts.Peers.RejectStaleEpoch(epoch, e)
	case ring.Learn:
		return rpcerr.NotReady("the range transfer uses ring epoch %d, but this node is still at epoch %d",
			epoch, e.Number)
	}
	for p, end := e.PartitionOf(first), e.PartitionOf(last); p <= end; p++ {
		owners := e.Owners(p, r.Group)
		if !slices.Contains(owners, mv.opts.Self) {
			return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: fmt.Sprintf("range transfer rejected: source node %s does not own partition %d in replication group %d",
					mv.opts.Members.Name(mv.opts.Self), p, r.Group)}
		}
		if !slices.Contains(owners, from) && !slices.Contains(e.NextOwners(p, r.Group), from) {
			return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_INVALID_ARGUMENT,
				Message: fmt.Sprintf(
					"range transfer rejected: requesting node %s is not a current or future owner of partition %d in replication group %d",
					mv.opts.Members.Name(from), p, r.Group)}
		}
	}
	return nil
}
