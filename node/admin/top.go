package admin

import (
	"cmp"
	"context"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/top"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// topHandler reports the busiest buckets, users and keys, and the largest partition keys.
type topHandler struct {
	load      *top.Recorder
	sizes     *top.SizeFinder
	admission *admission.Gate
	view      *cluster.View
	buckets   *cluster.BucketResolver
	peers     *peers.Peers
}

func newTopHandler(o Options) *topHandler {
	return &topHandler{
		load: o.Load, sizes: top.NewSizeFinder(o.Store, func() top.Buckets { return o.View.Snapshot() }),
		admission: o.Admission, view: o.View, buckets: o.Buckets, peers: o.Peers,
	}
}

// Top merges the load of all members that respond, and hides the keys that the caller may not read.
func (s *topHandler) Top(ctx context.Context, req *pb.TopRequest) (*pb.TopResponse, error) {
	limit, err := topLimit(req)
	if err != nil {
		return nil, err
	}
	if req.GetBucket() != "" {
		if _, err := s.buckets.Bucket(ctx, req.GetBucket()); err != nil {
			return nil, err
		}
	}
	local, err := s.LocalTop(ctx, req)
	if err != nil {
		return nil, err
	}
	merger := top.NewMerger()
	merger.Add(local)
	missing := s.peers.Broadcast(ctx, s.view, &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Top{Top: req}},
		func(_ ring.NodeID, reply *peerpb.PeerReply) { merger.Add(reply.GetTop()) })
	out := merger.Response(limit, s.admission.ReadPermission(ctx))
	out.Missing = missing
	return out, nil
}

// LocalTop returns this node's report for a top.Merger. It hides no keys.
func (s *topHandler) LocalTop(ctx context.Context, req *pb.TopRequest) (*pb.TopResponse, error) {
	limit, err := topLimit(req)
	if err != nil {
		return nil, err
	}
	report := s.load.Report(req.GetBucket(), limit)
	if req.GetLargest() {
		if report.Largest, err = s.sizes.Largest(ctx, req.GetBucket(), limit); err != nil {
			return nil, rpcerr.From(err)
		}
	}
	return report, nil
}

func topLimit(req *pb.TopRequest) (int, error) {
	if req.GetLimit() > top.MaxLimit {
		return 0, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the limit must be at most %d, but is %d", top.MaxLimit, req.GetLimit())
	}
	return cmp.Or(int(req.GetLimit()), top.DefaultLimit), nil
}
