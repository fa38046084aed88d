package admin

import (
	"cmp"
	"context"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxSlowRequests caps the merged list of slow requests.
const maxSlowRequests = 1000

// ListSlowRequests lists the slow requests of all nodes that respond.
func (s *statusHandler) ListSlowRequests(
	ctx context.Context, req *pb.ListSlowRequestsRequest,
) (*pb.ListSlowRequestsResponse, error) {
	out := s.LocalSlowRequests()
	if req.GetLocal() {
		return out, nil
	}
	out.Missing = s.peers.Broadcast(ctx, s.view, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_ListSlowRequests{ListSlowRequests: &pb.ListSlowRequestsRequest{}},
	},
		func(_ ring.NodeID, reply *peerpb.PeerReply) {
			out.Requests = append(out.Requests, reply.GetListSlowRequests().GetRequests()...)
			slices.SortStableFunc(out.Requests, func(a, b *pb.SlowRequest) int {
				return cmp.Compare(b.GetEndedMs(), a.GetEndedMs())
			})
			out.Requests = out.Requests[:min(len(out.Requests), maxSlowRequests)]
		})
	return out, nil
}

// LocalSlowRequests returns this node's slow request log.
func (s *statusHandler) LocalSlowRequests() *pb.ListSlowRequestsResponse {
	return &pb.ListSlowRequestsResponse{Requests: s.slowLog.List()}
}
