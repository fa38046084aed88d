package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/fault"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// faultHandler injects faults into this node for drills, which are failure tests that operators run
// on a live cluster.
type faultHandler struct {
	cfg             config.Config
	faults          *fault.Injector
	metadataManager *metadata.Manager

	statusHandler *statusHandler
}

// Disturb injects a fault into this node for a drill, if the cluster can tolerate the loss of this
// node.
func (s *faultHandler) Disturb(ctx context.Context, req *pb.DisturbRequest) (*pb.DisturbResponse, error) {
	duration := time.Duration(req.GetMs()) * time.Millisecond
	kill := req.GetHow() == pb.Disturbance_DISTURBANCE_KILL
	switch {
	case req.GetDatacenter() != nil && req.GetNode() != "":
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the fault injection request must name either a node or a datacenter")
	case req.GetDatacenter() == nil && req.GetNode() != s.cfg.Name:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the fault injection request is for node %s, but this is node %s",
			rpcerr.QuoteTruncated(req.GetNode()), s.cfg.Name)
	case pb.Disturbance_name[int32(req.GetHow())] == "" || req.GetHow() == pb.Disturbance_DISTURBANCE_UNSPECIFIED:
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"the request does not specify which fault to inject")
	case !kill && (duration < time.Second || duration > 5*time.Minute):
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"invalid fault duration %v: must be between 1s and 5m", duration)
	case s.cfg.Drills == config.DrillsOff || kill && s.cfg.Drills != config.DrillsKill:
		return nil, errDrillRefused("node %s does not allow this type of drill; start it with --drills %s",
			s.cfg.Name, requiredDrillMode(kill))
	}
	unavailable, err := s.checkFaultTolerance(ctx, req.GetDatacenter())
	if err != nil {
		return nil, err
	}
	resp := &pb.DisturbResponse{UnavailableBuckets: unavailable}
	if req.GetDatacenter().GetDryRun() {
		return resp, nil
	}
	// Self-healing never acts on the failure of a datacenter, whose other nodes may be isolated already.
	if req.GetDatacenter() == nil {
		if err := s.statusHandler.topologyHandler.suspendHealingForDrill(ctx, min(max(duration, 0), 5*time.Minute)); err != nil {
			return nil, err
		}
	}
	if err := s.faults.Inject(req.GetHow(), duration); err != nil {
		return nil, errDrillRefused("%v", err)
	}
	return resp, nil
}

func requiredDrillMode(kill bool) string {
	if kill {
		return config.DrillsKill
	}
	return config.DrillsOn
}

// checkFaultTolerance returns an error if the cluster cannot safely lose this node right now. If dc
// is set, it checks the loss of the node's datacenter, and returns the buckets that would have no quorum.
func (s *faultHandler) checkFaultTolerance(ctx context.Context, dc *pb.DatacenterFault) ([]string, error) {
	snap := s.metadataManager.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Joint() {
		return nil, errDrillRefused("a rebalance is in progress; wait for it to finish (starling cluster status)")
	}
	if dc != nil {
		return s.checkDatacenterFault(ctx, snap, dc)
	}
	for _, b := range snap.Buckets() {
		if b.N < 3 {
			return nil, errDrillRefused(
				"bucket %s has only %d replicas, so its partitions would lose quorum if one node failed; "+
					"raise its replication factor first (starling cluster replicas)",
				rpcerr.QuoteTruncated(b.Name), b.N)
		}
	}
	status, err := s.statusHandler.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return nil, err
	}
	return nil, checkHealthyForDrill(status.GetNodes())
}

func (s *faultHandler) checkDatacenterFault(
	ctx context.Context, snap *metadata.Snapshot, dc *pb.DatacenterFault,
) (unavailable []string, err error) {
	// After the dry run, the datacenter's other nodes may already have failed. This node must
	// neither wait for their status nor refuse because of them.
	status, err := s.statusHandler.Status(ctx, &pb.StatusRequest{Local: !dc.GetDryRun()})
	if err != nil {
		return nil, err
	}
	fails := func(id []byte) bool {
		name, member := snap.Epoch.DatacenterOf(ring.NodeID(id))
		return member && name == dc.GetName()
	}
	if !fails(status.GetNodeId()) {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "node %s is not in datacenter %s",
			s.cfg.Name, rpcerr.QuoteTruncated(dc.GetName()))
	}
	if len(snap.Epoch.Base.Datacenters()) == 1 {
		return nil, errDrillRefused("the cluster has only one datacenter")
	}
	unavailable = bucketsNeedingDatacenter(snap, dc.GetName())
	if dc.GetDryRun() {
		return unavailable, checkHealthyForDrill(status.GetNodes())
	}
	if len(unavailable) > 0 && !dc.GetAcceptOutage() {
		return nil, errDrillRefused("bucket %s would have no quorum, and the request does not accept an outage",
			rpcerr.QuoteTruncated(unavailable[0]))
	}
	others := slices.DeleteFunc(status.GetNodes(), func(n *pb.NodeStatus) bool { return fails(n.GetId()) })
	return unavailable, checkHealthyForDrill(others)
}

// bucketsNeedingDatacenter returns the sorted names of the buckets whose default consistency levels
// cannot be met without the datacenter.
func bucketsNeedingDatacenter(snap *metadata.Snapshot, datacenter string) (names []string) {
	available := make(map[ring.Quorums]bool)
	for _, q := range snap.DistinctQuorums() {
		available[q] = snap.Epoch.HasQuorumWithout(datacenter, q.N, q.R) && snap.Epoch.HasQuorumWithout(datacenter, q.N, q.W)
	}
	for _, b := range snap.Buckets() {
		if !available[ring.Quorums{N: b.ReplicationGroup, R: b.R, W: b.W}] {
			names = append(names, b.Name)
		}
	}
	slices.Sort(names)
	return names
}

func checkHealthyForDrill(nodes []*pb.NodeStatus) error {
	for _, n := range nodes {
		switch {
		case n.GetMember() && (n.GetLiveness() != pb.Liveness_LIVENESS_ALIVE || !n.GetReady()):
			return errDrillRefused("node %s is down or not ready", n.GetName())
		case n.GetHintsWaiting() > 0:
			return errDrillRefused(
				"%d hints are pending for node %s; wait for hinted handoff to finish (starling hints)",
				n.GetHintsWaiting(), n.GetName())
		}
	}
	return nil
}

func errDrillRefused(format string, args ...any) error {
	return &rpcerr.Fault{
		Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_DRILL, Message: fmt.Sprintf(format, args...),
	}
}
