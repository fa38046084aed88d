package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/node/topology"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// SkipNodes marks nodes as permanently lost, so that the cluster stops waiting for them. The nodes
// must be members that the running rebalance removes, or former members that are still handing off
// data. An evacuation accepts its loss before the rebalance begins, because a rebalance that loses only
// weak writes commits without waiting for the operator.
func (s *topologyHandler) SkipNodes(ctx context.Context, req *pb.SkipNodesRequest) (*pb.SkipNodesResponse, error) {
	var facts metadata.LossContext
	if req.GetAcceptLoss() {
		// The record should cover every bucket, but a lost majority must not keep the operator from
		// accepting a loss.
		_ = s.buckets.RefreshMetadata(ctx)
		facts = s.lossContext(ctx, req.GetEvacuatedDatacenter())
	}
	snap := s.metadataManager.Snapshot()
	view := s.topology.PlannerView(snap, s.topology.CollectLiveness(ctx))
	validate := view.ValidateSkip
	if facts.EvacuatedDatacenter != "" {
		validate = view.ValidateEvacuation
	}
	var skipped []ring.NodeID
	for _, name := range req.GetNodes() {
		id, err := validate(name, req.GetForce())
		if err != nil {
			return nil, topologyRPCError(err)
		}
		skipped = append(skipped, id)
	}
	var err error
	if req.GetAcceptLoss() {
		err = s.metadataManager.AcceptLoss(ctx, facts, skipped...)
	} else {
		err = s.metadataManager.DeclareDead(ctx, skipped...)
	}
	if err != nil {
		return nil, topologyRPCError(err)
	}
	s.log.Warn("nodes were marked as permanently lost; the cluster no longer waits for them",
		"nodes", strings.Join(req.GetNodes(), ", "), "accept_loss", req.GetAcceptLoss())
	s.pushMetadata(ctx)
	snap = s.metadataManager.Snapshot()
	return &pb.SkipNodesResponse{Loss: lossProto(snap, snap.LossOf(skipped))}, nil
}

// Recover forces the cluster to continue after it has permanently lost its quorum. It also works on
// a node that is not ready.
func (s *topologyHandler) Recover(ctx context.Context, req *pb.RecoverRequest) (*pb.RecoverResponse, error) {
	doc := req.GetDocument()
	var err error
	if len(doc) > 0 {
		doc, err = s.metadataManager.AdoptRecovery(ctx, doc)
	} else {
		doc, err = s.startRecovery(ctx, req)
	}
	if err != nil {
		if errors.Is(err, metadata.ErrRecoveryRejected) || errors.Is(err, metadata.ErrConflict) {
			err = errRecoveryRefused("%v", err)
		}
		return nil, topologyRPCError(err)
	}
	snap := s.metadataManager.Snapshot()
	var lost []ring.NodeID
	for _, m := range snap.Epoch.Base.Members() {
		if !slices.Contains(snap.Voters(), m.ID) {
			lost = append(lost, m.ID)
		}
	}
	s.log.Warn("recovered the cluster without its permanently lost members", "incarnation", snap.Incarnation)
	return &pb.RecoverResponse{
		Document: doc, NodeId: s.self[:], Incarnation: snap.Incarnation, Loss: lossProto(snap, snap.LossOf(lost)),
	}, nil
}

// startRecovery recovers the cluster with the named survivors and returns the new metadata. It
// first merges the metadata of all survivors, since one of them may know a newer bucket or epoch.
func (s *topologyHandler) startRecovery(ctx context.Context, req *pb.RecoverRequest) ([]byte, error) {
	snap := s.metadataManager.Snapshot()
	if !snap.Bootstrapped() {
		return nil, metadata.ErrNotBootstrapped
	}
	view := s.topology.PlannerView(snap, topology.LivenessReports{})
	var survivors []ring.NodeID
	for _, name := range req.GetSurvivors() {
		id, err := view.FindSurvivor(name)
		if err != nil {
			return nil, err
		}
		survivors = append(survivors, id)
	}
	isSurvivor := func(id ring.NodeID) bool { return slices.Contains(survivors, id) }
	if !slices.ContainsFunc(snap.Voters(), func(id ring.NodeID) bool { return !isSurvivor(id) }) {
		// Every voter is a survivor, so recovery has already run.
		return s.metadataManager.UnsafeRecover(ctx, survivors, metadata.LossContext{})
	}
	for _, id := range survivors {
		if id == s.self {
			continue
		}
		if _, err := s.metadataManager.SyncWith(ctx, id); err != nil {
			return nil, errRecoveryRefused("failed to get cluster metadata from survivor %s (%v): "+
				"all survivors must respond; if you have already run the recovery on one survivor, "+
				"put that survivor first in the list", s.view.Name(id), err)
		}
	}
	if err := s.validateRecovery(s.metadataManager.Snapshot().Voters(), isSurvivor, s.topology.CollectLiveness(ctx)); err != nil {
		return nil, err
	}
	facts := s.lossContext(ctx, req.GetEvacuatedDatacenter())
	for _, id := range snap.DataHolders() {
		// Joining and departing nodes that are down will have the wrong incarnation.
		facts.Abandoned[id] = !isSurvivor(id) && s.detector.State(id) != membership.Alive
	}
	return s.metadataManager.UnsafeRecover(ctx, survivors, facts)
}

// validateRecovery returns an error if a voter that is not listed as a survivor may be alive, or if
// the survivors still form a majority.
func (s *topologyHandler) validateRecovery(
	voters []ring.NodeID, isSurvivor func(ring.NodeID) bool, reports topology.LivenessReports,
) error {
	survivors := 0
	for _, id := range voters {
		liveness := s.detector.State(id)
		switch {
		case isSurvivor(id):
			survivors++
		case liveness == membership.Alive || liveness == membership.Suspect || len(reports.SeenAliveBy[id]) > 0:
			return errRecoveryRefused("node %s may be alive but is not listed as a survivor; "+
				"list all remaining nodes, or wait until all survivors report that node as dead", s.view.Name(id))
		}
	}
	if survivors > len(voters)/2 {
		return errRecoveryRefused("%d of %d members remain, which is still a majority; "+
			"remove the lost members instead (starling cluster remove)", survivors, len(voters))
	}
	return nil
}

func errRecoveryRefused(format string, args ...any) error {
	return &planner.Error{Err: planner.ErrRefused, Message: fmt.Sprintf(format, args...)}
}
