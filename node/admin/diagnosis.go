package admin

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/survival"
	"github.com/starling-db/starling/node/heartbeat"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// linkTroubles returns this node's links that do not work well. It omits the members that are dead or
// stopped, on which gossip makes all nodes agree.
func (s *statusHandler) linkTroubles() (links []*pb.LinkTrouble) {
	troubled := s.prober.TroubledLinks()
	for _, m := range s.metadataManager.Snapshot().Members() {
		if m.ID == s.self || s.view.GossipDead(m.ID) {
			continue
		}
		q, liveness, udpBlocked := troubled[m.ID], s.liveness(m.ID), s.gossip.UDPBlockedTo(m.ID)
		if q != (heartbeat.LinkQuality{}) || udpBlocked || liveness != pb.Liveness_LIVENESS_ALIVE {
			links = append(links, &pb.LinkTrouble{
				NodeId: m.ID[:], Liveness: liveness, SilentMs: q.Silent.Milliseconds(), Loss: q.Loss,
				RoundTripUs: q.RoundTrip.Microseconds(), MinRoundTripUs: q.MinRoundTrip.Microseconds(),
				UdpBlocked: udpBlocked,
			})
		}
	}
	return links
}

// hideTokenOwners removes the users and IDs of expiring tokens, unless the caller owns the token or has
// the admin permission.
func (s *statusHandler) hideTokenOwners(ctx context.Context, nodes []*pb.NodeStatus) {
	var tokens []*pb.ExpiringToken
	for _, n := range nodes {
		tokens = append(tokens, n.GetTroubles().GetExpiringTokens()...)
	}
	if len(tokens) == 0 {
		return
	}
	caller, err := s.admission.RequireUser(ctx)
	if err == nil {
		// A caller who may list the permissions sees all user names anyway.
		denied := s.access.AuthorizeLocally(caller.Name, pb.Cluster_ListRights_FullMethodName, &pb.ListRightsRequest{})
		if denied == nil {
			return
		}
	}
	for _, t := range tokens {
		if err != nil || t.User != caller.Name {
			t.User, t.Id = "", ""
		}
	}
}

// LocalPartitionHealth counts the partitions that lack replicas, without querying other nodes. It
// therefore does not know whether they are streaming or rebuilding.
func (s *statusHandler) LocalPartitionHealth() *pb.PartitionHealth {
	own := &peerpb.ListHintsReply{MissingRanges: uint32(s.rangeStreamer.MissingRanges().Total)}
	if slices.ContainsFunc(s.partitionLags(nil), (*pb.PartitionLag).GetRebuilding) {
		own.Lag = &pb.NodeLag{Rebuilding: 1}
	}
	return s.partitionHealth(s.metadataManager.Snapshot(), map[ring.NodeID]*peerpb.ListHintsReply{s.self: own})
}

// partitionHealth returns nil if the cluster is not bootstrapped.
func (s *statusHandler) partitionHealth(
	snap *metadata.Snapshot, reports map[ring.NodeID]*peerpb.ListHintsReply,
) *pb.PartitionHealth {
	if !snap.Bootstrapped() {
		return nil
	}
	down, incomplete := map[ring.NodeID]bool{}, map[ring.NodeID]bool{}
	for _, m := range snap.Epoch.Base.Members() {
		isDown := s.view.Health(m.ID) == coordinator.Down
		if m.ID == s.self {
			isDown = s.readiness.NotServingPeersReason() != ""
		}
		// During a rebalance, nodes stream ranges that they do not own yet.
		streaming := reports[m.ID].GetMissingRanges() > 0 && !snap.Epoch.Joint()
		if isDown {
			down[m.ID] = true
		} else if streaming || reports[m.ID].GetLag().GetRebuilding() > 0 {
			incomplete[m.ID] = true
		}
	}
	if len(down)+len(incomplete) == 0 {
		return &pb.PartitionHealth{}
	}
	buckets := map[ring.Quorums][]string{}
	var settings []ring.Quorums
	for _, b := range snap.Buckets() {
		q := ring.Quorums{N: snap.Epoch.Column(b.ID, b.ReplicationGroup), R: b.R, W: b.W}
		if b.Policy == causal.Linear {
			q.R, q.W = ring.Majority, ring.Majority
		}
		if buckets[q] == nil {
			settings = append(settings, q)
		}
		buckets[q] = append(buckets[q], b.Name)
	}
	h := survival.PartitionHealth(snap.Epoch, settings, down, incomplete)
	out := &pb.PartitionHealth{UnderReplicated: uint32(h.UnderReplicated), Unavailable: uint32(h.Unavailable)}
	for q := range h.Failing {
		out.UnavailableBuckets = append(out.UnavailableBuckets, buckets[q]...)
	}
	slices.Sort(out.UnavailableBuckets)
	return out
}
