package admin

import (
	"context"
	"fmt"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/fault"
	pb "github.com/starling-db/starling/proto/starling/v1"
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
	case req.GetNode() != s.cfg.Name:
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
	if err := s.checkFaultTolerance(ctx); err != nil {
		return nil, err
	}
	if err := s.faults.Inject(req.GetHow(), duration); err != nil {
		return nil, errDrillRefused("%v", err)
	}
	return &pb.DisturbResponse{}, nil
}

func requiredDrillMode(kill bool) string {
	if kill {
		return config.DrillsKill
	}
	return config.DrillsOn
}

// checkFaultTolerance returns an error if the cluster cannot safely lose this node right now.
func (s *faultHandler) checkFaultTolerance(ctx context.Context) error {
	snap := s.metadataManager.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Joint() {
		return errDrillRefused("a rebalance is in progress; wait for it to finish (starling cluster status)")
	}
	for _, b := range snap.Buckets() {
		if b.N < 3 {
			return errDrillRefused(
				"bucket %s has only %d replicas, so its partitions would lose quorum if one node failed; "+
					"raise its replication factor first (starling cluster replicas)",
				rpcerr.QuoteTruncated(b.Name), b.N)
		}
	}
	status, err := s.statusHandler.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	for _, n := range status.GetNodes() {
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
