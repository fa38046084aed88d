package admin

import (
	"context"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/metadata"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// lossContext collects the facts for the record of an accepted loss. evacuated names the datacenters
// that are being evacuated, if any, separated by commas.
func (s *statusHandler) lossContext(ctx context.Context, evacuated string) metadata.LossContext {
	facts := metadata.LossContext{
		EvacuatedDatacenter: evacuated,
		Rebuilding:          make(map[ring.NodeID]bool), Abandoned: make(map[ring.NodeID]bool),
	}
	facts.Lags, facts.SilentDatacenters = s.replicationLag.Lags()
	for id, lag := range s.collectReports(ctx, true, false).lags {
		facts.Rebuilding[id] = lag.GetRebuilding() > 0
	}
	for _, m := range s.metadataManager.Snapshot().Members() {
		facts.Abandoned[m.ID] = evacuated != "" && strings.Contains(","+evacuated+",", ","+ring.Datacenter(m.Zone)+",")
	}
	return facts
}

// lossProto returns a copy of a record with the names of its nodes and buckets. loss may be nil.
func lossProto(snap *metadata.Snapshot, loss *pb.AcceptedLoss) *pb.AcceptedLoss {
	if loss == nil {
		return nil
	}
	out := proto.CloneOf(loss)
	for _, id := range out.NodeIds {
		out.Nodes = append(out.Nodes, snap.NodeName(ring.NodeID(id)))
	}
	slices.Sort(out.Nodes)
	for _, affected := range out.Affected {
		affected.Buckets = make([]string, len(affected.BucketIds))
		for i, id := range affected.BucketIds {
			if b, ok := snap.BucketByID(id); ok {
				affected.Buckets[i] = b.Name
			}
		}
	}
	return out
}
