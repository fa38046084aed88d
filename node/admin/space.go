package admin

import (
	"context"
	"maps"
	"slices"

	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

func plannedSpaceProto(space planner.Space) (out []*pb.PlannedSpace) {
	for _, n := range space {
		if !n.Gains {
			continue
		}
		planned := &pb.PlannedSpace{
			Id: n.ID[:], Name: n.Name, FreeUnknown: !n.FreeKnown, SizeUnknown: n.SizeUnknown,
			IncomingBytes: n.IncomingBytes, OutgoingBytes: n.OutgoingBytes, MissingBytes: n.MissingBytes,
		}
		if n.FreeKnown {
			planned.FreeBytes, planned.AvailableBytes = n.FreeBytes, uint64(max(n.AvailableBytes, 0))
			planned.FreeAfterBytes = int64(n.FreeBytes) - int64(n.IncomingBytes)
		}
		out = append(out, planned)
	}
	return out
}

// describeSpaceWaits returns a line for each node whose disk space the rebalance waits for. A node
// knows only the space for its next page, so describeSpaceWaits also replaces that amount in progress
// with the space for all remaining data.
func (s *topologyHandler) describeSpaceWaits(
	ctx context.Context, e *ring.Epoch, tracker *transfer.CompletionTracker, progress map[ring.NodeID]*pb.MoveProgress,
) []string {
	isPaused := func(p *pb.MoveProgress) bool { return p.GetMissingSpaceBytes() > 0 }
	if !e.Joint() && !slices.ContainsFunc(slices.Collect(maps.Values(progress)), isPaused) {
		return nil
	}
	space := s.topology.MeasureSpace(ctx, e, tracker.Facts())
	for _, n := range space {
		if p := progress[n.ID]; isPaused(p) {
			p.MissingSpaceBytes = max(p.MissingSpaceBytes, n.MissingToCatchUp())
		} else if p != nil {
			p.MissingSpaceBytes = n.MissingBytes
		}
	}
	if !s.topology.NeedsSpaceToCommit(e) {
		return nil
	}
	return space.CommitBlockers()
}
