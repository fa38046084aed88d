package kv

import (
	"cmp"
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// maxWaitChangeDuration limits the duration of a WaitChange call, so that the caller's
	// permissions are rechecked periodically.
	maxWaitChangeDuration = time.Minute
	// ownerPollInterval is the poll interval on a node that owns the item. An owner also polls
	// after each write to its replica, so the interval matters only if the replica misses a write.
	ownerPollInterval = 10 * time.Second
	// nonOwnerPollInterval is the poll interval on nodes that do not own the item and therefore
	// receive no write notifications.
	nonOwnerPollInterval = time.Second
	// minPollInterval is the minimum delay of a poll that is scheduled for an item's expiration
	// time. It prevents a busy loop if the clock stalls just before that time.
	minPollInterval = 10 * time.Millisecond
)

// WaitChange blocks until an item in a linearizable bucket differs from the version that the caller
// knows, or until the wait times out.
func (s *Service) WaitChange(ctx context.Context, req *pb.WaitChangeRequest) (*pb.WaitChangeResponse, error) {
	b, err := s.buckets.Bucket(ctx, req.GetBucket())
	if err != nil {
		return nil, err
	}
	if b.Policy != causal.Linear {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"bucket %s is not linearizable; waiting for a change requires a bucket created with --conflict linearizable",
			rpcerr.QuoteTruncated(b.Name))
	}
	item, err := ParseItemKey(b, req.GetKey())
	if err != nil {
		return nil, err
	}
	// A caller that knows a version learns of its deletion. Any other would wait for an item that no client can write.
	if errIfAbsent := s.tables.errIfAbsent(ctx, b, item); errIfAbsent != nil && req.GetKnown().GetHlc() == 0 {
		if polled, err := s.pollItem(b.Name, item); err != nil || polled.current == nil {
			return nil, cmp.Or(err, errIfAbsent)
		}
	}
	wait, cancel := context.WithTimeout(ctx, maxWaitChangeDuration)
	defer cancel()
	defer context.AfterFunc(s.stopping, cancel)()
	known := causal.Dot{Actor: causal.Actor(req.GetKnown().GetActor()), HLC: causal.HLC(req.GetKnown().GetHlc())}
	result, err := s.changeWaiters.await(wait, item, known,
		func() (pollResult, error) { return s.pollItem(b.Name, item) })
	switch {
	case err != nil:
		return nil, err
	case result == nil && s.stopping.Err() != nil:
		return nil, rpcerr.NotReady("node %s is stopping", s.cfg.Name)
	case result == nil:
		return &pb.WaitChangeResponse{}, nil
	}
	// The caller may have lost its permission during the wait.
	if err := s.gate.CheckAccess(ctx, pb.KV_WaitChange_FullMethodName, req); err != nil {
		return nil, err
	}
	return &pb.WaitChangeResponse{Changed: true, Present: result.current, PresentCut: result.valueOmitted}, nil
}

// pollItem performs a linearizable read for the WaitChange calls that wait on an item, and computes
// the delay until the next poll.
func (s *Service) pollItem(bucket string, item causal.ItemKey) (result pollResult, err error) {
	// Polls continue while nothing changes, so they must not slow background work.
	ctx, cancel := context.WithTimeout(callopts.WithBackground(s.stopping), s.cfg.RequestTimeout)
	defer cancel()
	result.nextPollDelay = nonOwnerPollInterval
	b, err := s.buckets.Bucket(metadata.WithTableAccess(ctx), bucket) // WaitChange has checked each caller
	if err == nil && b.ID != item.Bucket {
		err = rpcerr.NotReady("bucket %s was dropped and recreated; retry the request", rpcerr.QuoteTruncated(bucket))
	}
	if err != nil {
		return result, err
	}
	// A poll serves all waiters on the item, so it has its own memory quota.
	call := &admission.Call{Context: ctx}
	defer call.MemoryQuota.Release()
	res, err := s.getLinearizable(call, coordinator.GetRequest{Item: item, Group: b.ReplicationGroup, Policy: b.Policy})
	if err != nil {
		return result, err
	}
	if s.isLocalOwner(b, item) {
		result.nextPollDelay = ownerPollInterval
	}
	if visible := visibleVersionsAt(res.State, res.AsOf); len(visible) > 0 {
		result.current = visible[0]
		if len(result.current.GetValue()) > maxCurrentValueBytes {
			result.current.Value, result.valueOmitted = nil, true
		}
		if expires := result.current.GetExpiresAtMs(); expires > 0 {
			result.nextPollDelay = min(result.nextPollDelay,
				max(time.UnixMilli(expires).Sub(s.clock.WallTime()), minPollInterval))
		}
	}
	return result, nil
}

// isLocalOwner reports whether this node is an owner of item, and so normally receives all of its writes.
func (s *Service) isLocalOwner(b *metadata.Bucket, item causal.ItemKey) bool {
	epoch := s.cluster.Epoch()
	return epoch.IsOwner(epoch.PartitionOf(ring.TokenOf(item.Bucket, item.Partition)), b.ReplicationGroup, s.self)
}
