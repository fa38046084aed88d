package admin

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	sharedGroupPollInterval = 50 * time.Millisecond
	sharedGroupTimeout      = time.Minute
)

// ensureSharedGroup returns once the ring has a replication group for the new bucket b. The first
// bucket of a placement adds the group with a rebalance that moves no data. It returns RPC errors.
func (s *topologyHandler) ensureSharedGroup(ctx context.Context, b *pb.Bucket) error {
	centers := ring.Centers(b.GetDatacenters())
	if _, exists := s.metadataManager.Snapshot().Bucket(b.GetName()); exists || len(centers) == 0 {
		return nil
	}
	if err := s.metadataManager.Catalog().PreparePlacement(ctx, b); err != nil {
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
		if !addsSharedGroup(snap.Epoch) {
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

// addsSharedGroup reports whether e begins the rebalance that adds a shared group.
func addsSharedGroup(e *ring.Epoch) bool {
	last, _ := e.Resized(e.Columns())
	return last.Shared() && last.Since == e.Number
}

// proposeSharedGroup begins the rebalance that adds a shared group, unless that rebalance would
// stall or discard an operator's staged changes.
func (s *topologyHandler) proposeSharedGroup(ctx context.Context, snap *metadata.Snapshot, centers ring.Centers) error {
	e := snap.Epoch
	if e.Joint() {
		return refusePlacement(centers, "a rebalance is in progress; try again when it ends")
	}
	if len(snap.StagedChanges) > 0 {
		return refusePlacement(centers, "topology changes are staged; apply or unstage them first")
	}
	for _, m := range snap.Members() {
		if !s.view.Alive(m.ID) {
			return refusePlacement(centers, "node "+snap.NodeName(m.ID)+" is down; start or remove it first")
		}
	}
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
