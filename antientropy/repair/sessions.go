package repair

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// Sessions initiates and serves a node's anti-entropy sessions. In a session, two owners compare
// their Merkle trees and exchange the items that differ.
type Sessions struct {
	opts   *Options
	peer   sessionPeer         // sends requests to other nodes
	runner *antientropy.Runner // schedules and runs the sessions that this node initiates
}

// NewSessions returns a Sessions that schedules nothing until Run is called.
func NewSessions(o Options) *Sessions {
	s := &Sessions{opts: &o, peer: sessionPeer{&o}}
	s.runner = antientropy.New(antientropy.Options{
		Store: o.Store, Peer: s.peer, Planner: s, Members: o.Members, StaleHandler: o.Watermarks, Interval: o.Interval,
		Hints: o.Hints, RepairLog: o.RepairLog, Streams: o.Streams, Self: o.Self,
		Budget: o.Budget, Now: o.Clock.WallTime, Rand: o.Rand, Logger: o.Logger,
	})
	return s
}

// ScheduleNow makes an anti-entropy session with a peer due immediately. It does not block.
func (s *Sessions) ScheduleNow(id ring.NodeID) { s.runner.ScheduleNow(id) }

// Stats returns the cumulative counters of the sessions that this node initiated.
func (s *Sessions) Stats() antientropy.Stats { return s.runner.Stats() }

// OldestSyncTime finds the least recently synced peer and returns the time of the last successful
// session with it. It returns false if there are no peers.
func (s *Sessions) OldestSyncTime() (time.Time, bool) { return s.runner.OldestSyncTime() }

// Run verifies the Merkle trees if necessary, and then runs scheduled sessions until ctx is done.
func (s *Sessions) Run(ctx context.Context) {
	s.verifyTrees(ctx)
	// If verification failed, retry it in the background. Watermark rounds require verified trees,
	// but scheduled sessions can run in the meantime.
	if s.opts.Store.MerkleTrees().NeedsRecount() {
		var retries sync.WaitGroup
		defer retries.Wait()
		retries.Go(func() {
			waits := backoff.Policy{Min: minVerifyBackoff, Max: maxVerifyBackoff}.Start()
			for s.opts.Store.MerkleTrees().NeedsRecount() && workers.Sleep(ctx, waits.Next()) {
				s.verifyTrees(ctx)
			}
		})
	}
	s.runner.Run(ctx)
}

// Merkle tree verification is retried if it fails, for example on unreadable items. The delay
// starts at minVerifyBackoff and doubles up to maxVerifyBackoff.
const minVerifyBackoff, maxVerifyBackoff = 5 * time.Second, 10 * time.Minute

// verifyTrees recomputes the Merkle leaf hashes from the stored items if they may be wrong.
func (s *Sessions) verifyTrees(ctx context.Context) {
	if !s.opts.Store.MerkleTrees().NeedsRecount() {
		return
	}
	result, err := s.opts.Store.MerkleTrees().Recount(ctx, storage.LeafRange{WholeStore: true},
		budget.NewScanPacer(ctx))
	switch {
	case ctx.Err() != nil:
	case err != nil:
		s.opts.Logger.Warn("failed to verify Merkle trees", "error", err)
	default:
		s.opts.Logger.Info("verified Merkle trees",
			"items", result.Items, "wrong", result.CorrectedLeaves, "corrupt", result.CorruptItems)
	}
}

// RepairBucket runs anti-entropy on one bucket with another owner.
func (s *Sessions) RepairBucket(ctx context.Context, id ring.NodeID, bucket uint64) error {
	_, err := s.runner.Sync(ctx, id, antientropy.Scope{Bucket: bucket})
	if errors.Is(err, antientropy.ErrNothingShared) {
		return nil
	}
	return err
}

// sessionTimeout limits a session that another node runs for this one. A session fails by itself when
// its bytes stop moving, so the limit is only a backstop.
const sessionTimeout = transport.MaxWorkTimeout

// CompareOnNode runs an anti-entropy session on the given initiator, which may be this node.
func (s *Sessions) CompareOnNode(
	ctx context.Context, initiator ring.NodeID, req *pb.CompareRequest,
) (*pb.CompareResponse, error) {
	if initiator == s.opts.Self {
		reply, err := s.Compare(ctx, req)
		return reply, toCompareError(s.opts.Members.Name(s.opts.Self), err)
	}
	if s.opts.FailureDetector.State(initiator) == membership.Dead {
		return nil, rpcerr.NotReady("node %s is dead", s.opts.Members.Name(initiator))
	}
	reply, err := s.opts.Peers.CallBackground(ctx, initiator,
		&peerpb.PeerRequest{Body: &peerpb.PeerRequest_Compare{Compare: req}}, sessionTimeout)
	return reply.GetCompare(), toCompareError(s.opts.Members.Name(initiator), err)
}

// toCompareError converts the error of an anti-entropy session that ran on the named node to an
// error for clients.
func toCompareError(initiator string, err error) error {
	if err == nil {
		return nil
	}
	_, unreachable := errors.AsType[*transport.UnreachableError](err)
	_, expired := errors.AsType[*transport.ExpiredError](err)
	if unreachable || expired || errors.Is(err, context.Canceled) {
		return rpcerr.NotReady("node %s failed to run anti-entropy: %v", initiator, err)
	}
	return rpcerr.From(err)
}

// ParseMemberID decodes a node ID from a request and verifies that the node is a member.
func (s *Sessions) ParseMemberID(b []byte) (ring.NodeID, error) {
	var id ring.NodeID
	if len(b) != len(id) {
		return id, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "a node id must be %d bytes, got %d",
			len(id), len(b))
	}
	copy(id[:], b)
	if !s.opts.Metadata.Snapshot().IsMember(id) {
		return id, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "node %s is not a member", s.opts.Members.Name(id))
	}
	return id, nil
}

// Compare runs the requested anti-entropy session with this node as the initiator.
func (s *Sessions) Compare(ctx context.Context, req *pb.CompareRequest) (*pb.CompareResponse, error) {
	initiator, err := s.ParseMemberID(req.GetNodeId())
	if err != nil {
		return nil, err
	}
	peer, err := s.ParseMemberID(req.GetWithId())
	if err != nil {
		return nil, err
	}
	if initiator != s.opts.Self || peer == s.opts.Self {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"node %s can run anti-entropy only between itself and another node, not from node %s to node %s",
			s.opts.Members.Name(s.opts.Self), s.opts.Members.Name(initiator), s.opts.Members.Name(peer))
	}
	scope := antientropy.Scope{DryRun: req.GetLook(), Bucket: req.GetBucketId(), Group: int(req.GetN())}
	if len(req.GetPartitions()) > 0 {
		scope.Partitions = slices.Compact(slices.Sorted(slices.Values(antientropy.ToInts(req.GetPartitions()))))
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// Cancel the anti-entropy session when the node shuts down, because it can run for hours.
	defer context.AfterFunc(s.opts.Stopping, cancel)()
	result, err := s.runner.Sync(ctx, peer, scope)
	if errors.Is(err, antientropy.ErrNothingShared) && scope.Group == 0 {
		err = nil
	}
	return result, err
}

// HandleSessionRequest serves one request of an anti-entropy session that a peer initiated. Both nodes
// must be at the same epoch, because a partition number can denote a different range in another
// epoch.
func (s *Sessions) HandleSessionRequest(
	ctx context.Context, from ring.NodeID, m *peerpb.PeerRequest,
) (*peerpb.PeerReply, error) {
	if err := s.opts.Peers.RequireSameEpoch(s.opts.Metadata.Epoch(), m.GetEpoch()); err != nil {
		return nil, err
	}
	reply, err := s.respond(ctx, from, m)
	if errors.Is(err, antientropy.ErrInvalidMessage) {
		err = rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "%v", err)
	}
	return reply, err
}

// respond answers a peer's request to compare Merkle roots, inner tree nodes, leaves or items.
func (s *Sessions) respond(ctx context.Context, from ring.NodeID, m *peerpb.PeerRequest) (*peerpb.PeerReply, error) {
	responder := antientropy.Responder{Store: s.opts.Store, Plan: s.responderPlan(from), StaleHandler: s.opts.Watermarks}
	switch body := m.GetBody().(type) {
	case *peerpb.PeerRequest_CompareRoots:
		reply, err := responder.CompareRoots(body.CompareRoots)
		if err == nil {
			group, differ := int(body.CompareRoots.GetN()), antientropy.ToInts(reply.Differ)
			rebuilt := s.runner.LeftToRebuild(responder.Plan, group, differ)
			reply.Streaming = antientropy.ToUint32s(append(rebuilt, s.opts.Streams.BeingStreamed(group, differ)...))
		}
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareRoots{CompareRoots: reply}}, err
	case *peerpb.PeerRequest_CompareNodes:
		reply, err := responder.DescendantHashes(body.CompareNodes)
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareNodes{CompareNodes: reply}}, err
	case *peerpb.PeerRequest_CompareRanges:
		reply, err := responder.CompareRanges(ctx, body.CompareRanges)
		if err == nil {
			reply.Slow = s.opts.Budget.RecordPeerRepairRead().Slow
		}
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareRanges{CompareRanges: reply}}, err
	default:
		reply, err := responder.CompareItems(ctx, m.GetCompareItems())
		if err == nil {
			reply.Slow = s.opts.Budget.RecordPeerRepairRead().Slow
		}
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_CompareItems{CompareItems: reply}}, err
	}
}
