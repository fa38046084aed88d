package admin

import (
	"context"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/antientropy/watermark"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/security/certs"
	"github.com/starling-db/starling/node/activity"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// activityHandler reports the recent load, resource usage and events of nodes.
type activityHandler struct {
	recorder   *activity.Recorder
	store      *storage.Store
	clock      *causal.Clock
	view       *cluster.View
	buckets    *cluster.BucketResolver
	peers      *peers.Peers
	watermarks *watermark.Table
	certs      *certs.Manager // nil if the node has no certificates

	statusHandler *statusHandler
}

// GetActivity merges the activity of all members that respond, or reports that of one node.
//
// Each peer contributes only the events about itself. Liveness events, such as "marked dead", come
// from this node alone. Every member records those, so merging them would produce duplicates.
func (s *activityHandler) GetActivity(
	ctx context.Context, req *pb.GetActivityRequest,
) (*pb.GetActivityResponse, error) {
	w, err := activity.NewWindow(s.clock.WallTime(), req.GetRangeMs())
	if err != nil {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	if err := s.validateConflictQuery(ctx, req.GetConflicts()); err != nil {
		return nil, err
	}
	merger, name := activity.NewMerger(w), req.GetNode()
	merger.AddEvents(s.recorder.Events(name))
	read := w.Proto()
	read.Conflicts, read.BucketEvents = req.GetConflicts(), req.GetBucketEvents()
	request := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ReadActivity{ReadActivity: read}}
	var missing []string
	switch name {
	case "":
		merger.Add(s.localLoad(w, read))
		missing = s.peers.Broadcast(ctx, s.view, request,
			func(_ ring.NodeID, reply *peerpb.PeerReply) { merger.Add(reply.GetReadActivity()) })
	case s.view.Name(s.view.Self()):
		merger.Add(s.localLoad(w, read))
	default:
		id, err := s.nodeIDByName(name)
		if err != nil {
			return nil, err
		}
		if reply, ok := s.callIfAlive(ctx, id, request); ok {
			merger.Add(reply.GetReadActivity())
		} else {
			missing = []string{name}
		}
	}
	out := merger.Response()
	out.Missing = missing
	if req.GetConflicts() != nil {
		out.Conflicts = merger.Conflicts(missing)
	}
	if req.GetBucketEvents() {
		out.BucketEvents = merger.BucketEvents(missing)
	}
	return out, nil
}

// nodeIDByName returns the ID of a known node. It prefers a member to another node of the same name.
func (s *activityHandler) nodeIDByName(name string) (ring.NodeID, error) {
	snap := s.view.Snapshot()
	if id, ok := snap.MemberNamed(name); ok {
		return id, nil
	}
	known := s.view.KnownNodes(snap)
	if i := slices.IndexFunc(known, func(id ring.NodeID) bool { return s.view.Name(id) == name }); i >= 0 {
		return known[i], nil
	}
	return ring.NodeID{}, &rpcerr.Fault{
		Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_NODE,
		Message: "no node is named " + rpcerr.QuoteTruncated(name),
	}
}

// callIfAlive sends a request to one node, with the timeout of a broadcast.
func (s *activityHandler) callIfAlive(
	ctx context.Context, id ring.NodeID, req *peerpb.PeerRequest,
) (*peerpb.PeerReply, bool) {
	if !s.view.Alive(id) {
		return nil, false
	}
	ctx, cancel := context.WithTimeout(ctx, peers.BroadcastTimeout)
	defer cancel()
	reply, err := s.peers.Call(ctx, id, req)
	return reply, err == nil
}

// LocalActivity returns this node's history, resource usage and events.
func (s *activityHandler) LocalActivity(req *peerpb.ReadActivity) (*peerpb.ReadActivityReply, error) {
	w, err := activity.WindowFromProto(req)
	if err != nil {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	reply := s.localLoad(w, req)
	reply.Events = s.recorder.Events(reply.GetResources().GetName())
	return reply, nil
}

// localLoad returns this node's history and resource usage, and the reports that req asks for. It omits
// the events of nodes.
func (s *activityHandler) localLoad(w activity.Window, req *peerpb.ReadActivity) *peerpb.ReadActivityReply {
	self, space, r := s.view.Self(), s.store.SpaceStats(), s.recorder.ProcessResources()
	r.Id, r.Name, r.DiskFull = self[:], s.view.Name(self), space.Full
	r.LastFullRepairAgeMs, r.UnrepairedPartitions = s.maxRepairLag()
	if space.FreeBytes > 0 || space.Full {
		r.DiskFreeBytes = &space.FreeBytes
	}
	if s.certs != nil {
		r.CertificateExpiresMs = s.certs.Expires().UnixMilli()
	}
	reply := &peerpb.ReadActivityReply{
		Intervals: s.recorder.Totals(w), Resources: r, Conflicts: s.localConflicts(req.GetConflicts()),
	}
	if req.GetBucketEvents() {
		reply.BucketEvents = s.recorder.BucketEvents()
	}
	return reply
}

// maxRepairLag returns the highest repair lag among this node's partitions, or nil if none has
// ever been fully repaired. Partitions that have never been repaired (their low watermark is zero)
// do not contribute to ageMs; unrepaired is their number.
func (s *activityHandler) maxRepairLag() (ageMs *int64, unrepaired uint32) {
	for _, l := range s.statusHandler.partitionLags(nil) { // highest lag first
		p := antientropy.GroupPartition{Group: int(l.GetColumn()), Partition: int(l.GetPartition())}
		if s.watermarks.Get(p).LowWatermark == 0 {
			unrepaired++
		} else if ageMs == nil {
			ageMs = new(l.GetAgeMs())
		}
	}
	return ageMs, unrepaired
}

// ActivityState implements activity.Source.
func (s *activityHandler) ActivityState() activity.State {
	state := activity.State{
		DiskBytes: s.store.Metrics().DiskBytes, UnavailableReason: s.statusHandler.UnavailableReason(),
	}
	if s.certs != nil {
		state.CertificateExpires = s.certs.Expires()
	}
	return state
}
