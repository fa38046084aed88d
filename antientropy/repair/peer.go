package repair

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// sessionPeer implements antientropy.Peer: it sends the requests of anti-entropy sessions to other
// nodes. It uses the stream for background work, so that anti-entropy does not delay client
// requests.
type sessionPeer struct{ opts *Options }

func (p sessionPeer) Call(
	ctx context.Context, id ring.NodeID, epoch uint64, req *pb.PeerRequest,
) (*pb.PeerReply, error) {
	req.Epoch = epoch
	return p.opts.Peers.CallBackground(ctx, id, req, p.opts.RequestTimeout)
}

// Push sends the items to node id, which merges them into its replicas. It returns one error per
// item.
func (p sessionPeer) Push(ctx context.Context, id ring.NodeID, items []storage.MergeRequest) []error {
	errs := make([]error, len(items))
	var pushes sync.WaitGroup
	for i, m := range items { // the session limits the size of a batch
		pushes.Go(func() {
			address := &pb.ItemAddress{BucketId: m.Key.Bucket, PartitionKey: m.Key.Partition, SortKey: m.Key.Sort}
			req := &pb.PeerRequest{Epoch: m.Epoch, Body: &pb.PeerRequest_Handoff{Handoff: &pb.Handoff{
				Item: address, State: causal.AppendState(nil, m.State),
				Conflict: metadata.PolicyToProto(m.Policy), N: uint32(m.Group),
			}}}
			errs[i] = wrapItemRejection(p.opts.Peers.SendState(ctx, id, m.State, req))
		})
	}
	pushes.Wait()
	return errs
}

// ObserveTimestamp advances the local clock to a peer's timestamp h, or fails if h is too far in
// the future.
func (p sessionPeer) ObserveTimestamp(h causal.HLC) error {
	err := p.opts.Clock.Observe(h)
	if err != nil {
		p.opts.Metrics.RecordPeerClockRejection()
	}
	return err
}

// wrapItemRejection wraps err in antientropy.ErrItemRejected if the error concerns only one item and a
// retry would not help. It returns other errors unchanged.
func wrapItemRejection(err error) error {
	if sizeErr, ok := errors.AsType[*transport.RequestTooLargeError](err); ok {
		return fmt.Errorf("%w: %w", antientropy.ErrItemRejected, sizeErr)
	}
	f, ok := errors.AsType[*rpcerr.Fault](err)
	if !ok {
		return err
	}
	switch f.Reason {
	case pb.Reason_REASON_TOO_MANY_SIBLINGS, pb.Reason_REASON_VALUE_TOO_LARGE, pb.Reason_REASON_CLOCK_OFFSET,
		// REASON_INTERNAL means that the peer's record is corrupt.
		pb.Reason_REASON_UNKNOWN_BUCKET, pb.Reason_REASON_INTERNAL:
		return fmt.Errorf("%w: %w", antientropy.ErrItemRejected, err)
	}
	return err
}
