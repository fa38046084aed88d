package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	sharedGroupPollInterval = 50 * time.Millisecond
	sharedGroupTimeout      = time.Minute
)

// ensureSharedGroup calls addPlacement unless the bucket b exists.
func (s *topologyHandler) ensureSharedGroup(ctx context.Context, b *pb.Bucket) error {
	if _, exists := s.metadataManager.Snapshot().Bucket(b.GetName()); exists {
		return nil
	}
	return s.addPlacement(ctx, b)
}

// addPlacement returns once the ring has a replication group for b's replicas per datacenter, if it
// has any. It adds a missing group with a rebalance that moves no data. It returns RPC errors.
func (s *topologyHandler) addPlacement(ctx context.Context, b *pb.Bucket) error {
	centers := ring.Centers(b.GetDatacenters())
	if len(centers) == 0 {
		return nil
	}
	if err := s.metadataManager.Catalog().CheckPlacement(b); err != nil {
		return rpcerr.FromBucketError(err)
	}
	ctx, cancel := context.WithTimeout(ctx, sharedGroupTimeout)
	defer cancel()
	proposed := false
	for {
		snap := s.metadataManager.Snapshot()
		if _, ok := snap.Epoch.SharedGroup(centers); ok {
			return nil
		}
		if !snap.Epoch.AddsSharedGroup() {
			if proposed {
				return topologyRPCError(refusePlacement(centers, "its rebalance was aborted"))
			}
			err := s.proposeSharedGroup(ctx, snap, centers)
			if err != nil && !errors.Is(err, consensus.ErrProposalLost) && s.view.Epoch() == snap.Epoch {
				return topologyRPCError(err)
			}
			proposed = err == nil
		}
		if !workers.Sleep(ctx, sharedGroupPollInterval) {
			return rpcerr.From(ctx.Err())
		}
	}
}

// proposeSharedGroup begins the rebalance that adds a shared group. The group has no buckets yet, so
// the rebalance needs only a majority of the members.
func (s *topologyHandler) proposeSharedGroup(ctx context.Context, snap *metadata.Snapshot, centers ring.Centers) error {
	if obstacle := snap.NewPlacementObstacle(); obstacle != "" {
		return refusePlacement(centers, obstacle)
	}
	e := snap.Epoch
	joint, err := e.Begin(e.Base.Renumber(e.Base.Version()+1), e.NewSharedGroup(centers))
	if err != nil {
		return err
	}
	_, err = s.epochConsensus.Propose(ctx, joint)
	return err
}

func refusePlacement(centers ring.Centers, reason string) error {
	return &planner.Error{Err: planner.ErrRefused,
		Message: fmt.Sprintf("cannot add the placement %v to the ring: %s", centers, reason)}
}
