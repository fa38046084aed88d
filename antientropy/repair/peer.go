package repair

import (
	"context"
	"errors"
	"fmt"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// sessionPeer implements antientropy.Peer: it sends the requests of anti-entropy sessions to other
// nodes. It uses the stream for background work, so that anti-entropy does not delay client
// requests.
type sessionPeer struct{ opts *Options }

func (p sessionPeer) Call(
	ctx context.Context, id ring.NodeID, epoch uint64, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	req.Epoch = epoch
	return p.opts.Peers.CallBackground(ctx, id, req, p.opts.RequestTimeout)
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
