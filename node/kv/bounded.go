package kv

import (
	"context"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// GetBounded reads one item with a bound on staleness. It is an RPC of its own, because releases before
// 0.6 would ignore an option of Get.
func (g *SessionGuarantees) GetBounded(ctx context.Context, req *pb.BoundedGetRequest) (*pb.GetResponse, error) {
	s := g.s
	get, err := s.parseBoundedGet(ctx, req)
	if err != nil {
		return nil, err
	}
	var res coordinator.GetResult
	if get.Policy == causal.Linear {
		// One replica cannot tell whether its proposal was chosen, or whether its lock has committed.
		res, err = s.getLinearizable(ctx, get)
	} else {
		res, err = s.coordinator.GetBounded(ctx, get, req.GetMaxStalenessMs(), dataHolders{s.cluster, s.clusterMetadata})
	}
	explain := s.explainer.recordTrace(ctx, res.Trace, get.Explain)
	if err != nil {
		return nil, err
	}
	if explain != nil {
		explain.StalenessProof, explain.StalenessMs = stalenessProof(get.Policy, &res), res.StalenessMs
	}
	recordItemRead(ctx, res.State)
	return s.getResponse(get.Policy, get.Item, &res, explain)
}

func (s *Service) parseBoundedGet(ctx context.Context, req *pb.BoundedGetRequest) (get coordinator.GetRequest, err error) {
	snap, options := s.clusterMetadata.Snapshot(), req.GetGet().GetOptions()
	switch {
	case !snap.MembersSupport(metadata.FeatureBoundedReads):
		return get, rpcerr.Unimplemented(snap.CheckFeature(metadata.FeatureBoundedReads))
	case req.GetMaxStalenessMs() == 0:
		return get, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "the bound on staleness must be at least 1ms")
	case options.GetR().GetKind() != nil, options.GetMode() != pb.QuorumMode_QUORUM_MODE_UNSPECIFIED:
		return get, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"a bound on staleness cannot be combined with a consistency level or a quorum mode")
	}
	// The bucket's default R does not apply, so the client's datacenter does not matter.
	get, err = s.parseGet(ctx, &pb.GetRequest{Bucket: req.GetGet().GetBucket(), Key: req.GetGet().GetKey()})
	get.R, get.Explain = ring.Majority, options.GetExplain()
	if err == nil && get.Policy != causal.Linear && len(snap.Epoch.Base.Datacenters()) < 2 {
		err = rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"a bound on staleness requires several datacenters, but the cluster has one; use strict quorums instead")
	}
	return get, err
}

// stalenessProof returns the value of pb.Explain.StalenessProof.
func stalenessProof(policy causal.Policy, res *coordinator.GetResult) string {
	switch {
	case policy == causal.Linear:
		return "linearizable"
	case res.StalenessMs > 0:
		return "replica"
	}
	return "all_nodes"
}

// dataHolders implements coordinator.DataHolders.
type dataHolders struct {
	Cluster
	metadata *metadata.Manager
}

func (h dataHolders) Current() (*ring.Epoch, []ring.NodeID) {
	snap := h.metadata.Snapshot()
	return snap.Epoch, snap.DataHolders()
}
