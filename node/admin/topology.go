package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/task"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/topology"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// topologyHandler stages, applies and describes topology changes, and recovers a cluster that has
// lost its quorum.
type topologyHandler struct {
	clock           *causal.Clock
	self            ring.NodeID
	log             *slog.Logger
	tasks           *task.Registry
	metadataManager *metadata.Manager
	view            *cluster.View
	buckets         *cluster.BucketResolver
	detector        *membership.Detector
	epochConsensus  *consensus.EpochPaxos
	topology        *topology.Manager
	rangeStreamer   *transfer.Mover
	// lossContext is statusHandler.lossContext. That handler depends on this one.
	lossContext func(ctx context.Context, evacuated string) metadata.LossContext
}

// StageChanges validates topology changes and records them in the cluster metadata as pending
// ("staged"), or withdraws pending ones. Nothing moves until ApplyChanges is called.
func (s *topologyHandler) StageChanges(
	ctx context.Context, req *pb.StageChangesRequest,
) (*pb.StageChangesResponse, error) {
	if len(req.GetChanges())+len(req.GetWithdraw()) > ring.MaxMembers+metadata.MaxBuckets {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "too many topology changes (maximum %d)",
			ring.MaxMembers+metadata.MaxBuckets)
	}
	var buckets []string
	for _, change := range req.GetChanges() {
		buckets = append(buckets, planner.BucketName(change))
	}
	if err := s.buckets.RefreshIfUnknown(ctx, buckets...); err != nil {
		return nil, err
	}
	snap := s.metadataManager.Snapshot()
	view := s.topology.PlannerView(snap, s.topology.CollectLiveness(ctx))
	var changes []*pb.RingChange
	var kept []*metadata.Bucket
	for _, requested := range req.GetChanges() {
		if b, ok := snap.Bucket(requested.GetBucket()); ok && keepsLoweredN(requested, b) {
			kept = append(kept, b)
			continue
		}
		change, err := view.ValidateChange(requested, req.GetForce())
		if err != nil {
			return nil, topologyRPCError(err)
		}
		changes = append(changes, change)
	}
	withdraw, err := withdrawnChangeKeys(snap.StagedChanges, req)
	if err != nil {
		return nil, err
	}
	for _, b := range kept {
		withdraw = append(withdraw, metadata.StagedChangeKey(&pb.RingChange{Kind: pb.RingChange_KIND_REPLICAS, Bucket: b.Name}))
	}
	if err := s.metadataManager.UpdateStagedChanges(ctx, withdraw, changes); err != nil {
		return nil, topologyRPCError(err)
	}
	for _, b := range kept {
		if err := s.metadataManager.Catalog().KeepReplicas(ctx, b); err != nil {
			return nil, rpcerr.FromBucketError(err)
		}
	}
	s.pushMetadata(ctx)
	s.pushMetadataToJoiners(ctx, snap)
	return &pb.StageChangesResponse{Staged: s.metadataManager.Snapshot().StagedChanges}, nil
}

// keepsLoweredN reports whether c asks for the current N of b, which a join would otherwise raise.
func keepsLoweredN(c *pb.RingChange, b *metadata.Bucket) bool {
	return c.GetKind() == pb.RingChange_KIND_REPLICAS && len(c.GetDatacenters()) == 0 &&
		int64(c.GetN()) == int64(b.N) && b.WantedN > b.N
}

// maxMetadataPushTargets caps the members that pushMetadata contacts. The rest learn through gossip.
const maxMetadataPushTargets = 16

// pushMetadata sends the cluster metadata to live members, so that a follow-up request to another
// node sees the change that was just made. It is best effort.
func (s *topologyHandler) pushMetadata(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, peers.BroadcastTimeout)
	defer cancel()
	var wg sync.WaitGroup
	defer wg.Wait()
	sent := 0
	for _, m := range s.metadataManager.Snapshot().Members() {
		if m.ID == s.self || s.detector.State(m.ID) != membership.Alive || sent == maxMetadataPushTargets {
			continue
		}
		sent++
		wg.Go(func() {
			if _, err := s.metadataManager.SyncWith(ctx, m.ID); err != nil {
				s.log.Debug("failed to send the staged topology changes to a member",
					"node", s.view.Name(m.ID), "error", err)
			}
		})
	}
}

// pushMetadataToJoiners sends the cluster metadata to live nodes that have not joined a cluster
// yet. A node adopts the metadata if a staged change adds it to the ring.
func (s *topologyHandler) pushMetadataToJoiners(ctx context.Context, snap *metadata.Snapshot) {
	ctx, cancel := context.WithTimeout(ctx, peers.BroadcastTimeout)
	defer cancel()
	for _, peer := range s.view.Nodes() {
		if peer.ID != s.self && peer.State == membership.Alive && len(peer.Meta.GetClusterId()) == 0 &&
			!snap.IsMember(peer.ID) {
			if _, err := s.metadataManager.SyncWith(ctx, peer.ID); err != nil {
				s.log.Debug("failed to send the staged topology changes to a joining node",
					"node", s.view.Name(peer.ID), "error", err)
			}
		}
	}
}

// withdrawnChangeKeys returns the keys of the staged changes that req withdraws.
func withdrawnChangeKeys(staged []*pb.RingChange, req *pb.StageChangesRequest) (keys []string, err error) {
	for _, c := range staged {
		if req.GetWithdrawAll() {
			keys = append(keys, metadata.StagedChangeKey(c))
		}
	}
	for _, name := range req.GetWithdraw() {
		i := slices.IndexFunc(staged, func(c *pb.RingChange) bool {
			return name == metadata.StagedChangeKey(c) || name != "" && name == c.GetNode() ||
				len(c.GetNodeId()) == len(ring.NodeID{}) && name == ring.NodeID(c.GetNodeId()).String()
		})
		if i < 0 {
			return nil, &rpcerr.Fault{
				Code: codes.NotFound, Reason: pb.Reason_REASON_UNKNOWN_NODE,
				Message: "no change is staged for " + rpcerr.QuoteTruncated(name),
			}
		}
		keys = append(keys, metadata.StagedChangeKey(staged[i]))
	}
	return keys, nil
}

// discoveryTimeout is how long to wait for gossip to discover nodes that have just started.
const discoveryTimeout = 5 * time.Second

// buildJointEpoch builds, but does not propose, the joint epoch that applies the staged changes. A
// joint epoch holds both the current and the next ring layout.
func (s *topologyHandler) buildJointEpoch(ctx context.Context) (*ring.Epoch, error) {
	// Pick up changes that were just staged through another node. Without a majority, this node can still
	// plan the changes that it knows, but cannot claim that there are none.
	if err := s.buckets.RefreshMetadata(ctx); err != nil && len(s.metadataManager.Snapshot().StagedChanges) == 0 {
		return nil, err
	}
	deadline := s.clock.WallTime().Add(discoveryTimeout)
	for attempt := 0; ; attempt++ {
		reports := s.topology.CollectLiveness(ctx)
		snap := s.metadataManager.Snapshot() // reread, so that a withdrawn change is not applied
		if snap.Epoch.Joint() {
			return nil, topologyRPCError(metadata.ErrRebalancing)
		}
		joint, err := s.topology.PlannerView(snap, reports).PlanRebalance()
		switch {
		case err == nil:
			return joint, nil
		case !errors.Is(err, planner.ErrNotReady), s.clock.WallTime().After(deadline):
			return nil, topologyRPCError(err)
		case attempt == 0:
			s.log.Info("waiting for nodes to become ready before the rebalance", "reason", err)
		}
		if !workers.Sleep(ctx, discoveryTimeout/20) {
			return nil, topologyRPCError(err)
		}
		s.pushMetadataToJoiners(ctx, snap)
	}
}

// PlanChanges shows what ApplyChanges would do.
func (s *topologyHandler) PlanChanges(ctx context.Context, _ *pb.PlanChangesRequest) (*pb.PlanChangesResponse, error) {
	joint, err := s.buildJointEpoch(ctx)
	if err != nil {
		return nil, err
	}
	return s.previewRebalance(ctx, joint)
}

// ApplyChanges starts the rebalance for the staged changes, and a task that tracks its progress.
func (s *topologyHandler) ApplyChanges(
	ctx context.Context, req *pb.ApplyChangesRequest,
) (*pb.ApplyChangesResponse, error) {
	joint, err := s.buildJointEpoch(ctx)
	if err != nil {
		return nil, err
	}
	if plan := planner.PlanID(joint); req.GetPlan() != "" && req.GetPlan() != plan {
		return nil, topologyRPCError(&planner.Error{Err: planner.ErrRefused, Message: fmt.Sprintf(
			"plan %s is out of date because the ring or the staged topology changes were modified; "+
				"create a new plan (starling cluster plan)", rpcerr.QuoteTruncated(req.GetPlan()))})
	}
	if !req.GetAllowUnencrypted() {
		if names := s.topology.JoiningWithoutDataKey(ctx, joint); len(names) > 0 {
			return nil, &rpcerr.Fault{
				Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_RING_CHANGE, Message: describeUnencryptedJoin(names),
				Metadata: map[string]string{"without_data_key": strings.Join(names, ",")},
			}
		}
	}
	if !req.GetForce() {
		if err := s.topology.CheckFits(ctx, joint); err != nil {
			return nil, topologyRPCError(err)
		}
	}
	if _, err := s.epochConsensus.Propose(ctx, joint); err != nil {
		return nil, topologyRPCError(err)
	}
	s.log.Info("rebalance started", "epoch", joint.Number, "layout", joint.Next.Version())
	resp := &pb.ApplyChangesResponse{Epoch: joint.Number}
	tracker, err := s.tasks.Start("move", []task.Argument{{Name: "epoch", Value: strconv.FormatUint(joint.Number, 10)}},
		func(ctx context.Context, p *task.Progress) error { return s.topology.TrackRebalance(ctx, joint, p) })
	if err != nil { // the rebalance continues without a task
		s.log.Warn("failed to start a task to track the rebalance", "epoch", joint.Number, "error", err)
		return resp, nil
	}
	resp.Task = tracker.ID
	return resp, nil
}

// describeUnencryptedJoin is the warning in a plan, and the refusal to apply it.
func describeUnencryptedJoin(names []string) string {
	return fmt.Sprintf("the cluster encrypts its data, but %[1]s did not report a data key; restart %[1]s with --data-key, "+
		"or apply the change with --allow-unencrypted to store the data in plaintext", strings.Join(names, ", "))
}

// AbortMove aborts the running rebalance.
func (s *topologyHandler) AbortMove(ctx context.Context, _ *pb.AbortMoveRequest) (*pb.AbortMoveResponse, error) {
	e, err := s.topology.AbortRebalance(ctx, s.view.Epoch())
	if err != nil {
		return nil, topologyRPCError(err)
	}
	return &pb.AbortMoveResponse{Epoch: e.Number}, nil
}

// topologyRPCError converts the error of a topology change to an RPC error.
func topologyRPCError(err error) *rpcerr.Fault {
	f := &rpcerr.Fault{Message: err.Error()}
	majority, _ := errors.AsType[*consensus.NoMajorityError](err)
	space, _ := errors.AsType[*planner.SpaceError](err)
	switch {
	case space != nil:
		f.Code, f.Reason = codes.FailedPrecondition, pb.Reason_REASON_RING_CHANGE
		f.Metadata = map[string]string{"short_of_space": strings.Join(space.NodeNames(), ",")}
	case errors.Is(err, planner.ErrUnknownNode):
		f.Code, f.Reason = codes.NotFound, pb.Reason_REASON_UNKNOWN_NODE
	case errors.Is(err, planner.ErrUnknownBucket):
		f.Code, f.Reason = codes.NotFound, pb.Reason_REASON_UNKNOWN_BUCKET
	case majority != nil:
		f.Code, f.Reason = codes.Unavailable, pb.Reason_REASON_QUORUM_UNAVAILABLE
		f.Metadata = map[string]string{
			"required": strconv.Itoa(majority.Required), "received": "0", "live": strconv.Itoa(majority.Live),
		}
	case errors.Is(err, consensus.ErrOutcomeUnknown):
		f.Code, f.Reason = codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN
	case errors.Is(err, planner.ErrRefused), errors.Is(err, metadata.ErrRebalancing),
		errors.Is(err, consensus.ErrProposalLost), errors.As(err, new(*metadata.UnsupportedFeatureError)),
		errors.Is(err, ring.ErrInvalidChange), errors.Is(err, ring.ErrInvalidPlanInput),
		errors.Is(err, ring.ErrInvalidTransition):
		return rpcerr.Rejected(codes.FailedPrecondition, pb.Reason_REASON_RING_CHANGE, err)
	case errors.Is(err, metadata.ErrMalformed):
		f.Code, f.Reason = codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT
	case errors.Is(err, metadata.ErrNotBootstrapped):
		f.Code, f.Reason = codes.Unavailable, pb.Reason_REASON_NOT_READY
	default:
		return rpcerr.From(err)
	}
	return f
}
