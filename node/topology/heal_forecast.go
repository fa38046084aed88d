package topology

import (
	"context"
	"slices"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/topology/healing"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ForecastHealing reports what self-healing could do after its delay, even if it is off. It queries the other
// nodes, and changes nothing. The result is nil if this node has no cluster.
func (m *Manager) ForecastHealing(ctx context.Context) *pb.HealingForecast {
	snap := m.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() {
		return nil
	}
	in := m.collectHealingInput(ctx, snap)
	silent := m.silentOutsiders(ctx, in.Outsiders)
	disks, _ := m.collectDisks(ctx, snap.Epoch)
	spaceFor := func(joint *ring.Epoch) planner.Space {
		disks.Epoch = joint
		_, _, disks.Quorums = diskQuery(snap, joint)
		// A spare reports its disk only once it has been invited, so assume that the data fits there.
		return slices.DeleteFunc(planner.EstimateSpace(disks), func(n planner.NodeSpace) bool { return !snap.IsMember(n.ID) })
	}

	failures, unexamined := in.Failures()
	usable, unusable := in.Spares(silent)
	for _, n := range in.View.Nodes {
		// Once a request to it has failed, a node that gossip lists is not among the outsiders.
		if !n.Alive && !m.opts.View.GossipDead(n.ID) && !snap.IsMember(n.ID) && !in.View.Departed[n.ID] {
			unusable = append(unusable, n.ID)
		}
	}
	out := &pb.HealingForecast{Unexamined: uint32(unexamined), Spares: in.Names(usable), UnusableSpares: in.Names(unusable)}
	for _, dead := range failures {
		if ctx.Err() != nil {
			out.Unexamined++
			continue
		}
		after := in.After(dead, silent)
		d := healing.Decide(after)
		if len(d.Options) > 0 {
			if joint, refusal := after.Choose(d.Options, spaceFor); refusal != nil {
				d = *refusal
			} else {
				d.Detail = m.describeRebalance(joint)
			}
		}
		out.Outcomes = append(out.Outcomes, &pb.HealingOutcome{
			Members: in.Names(dead), State: d.State, Detail: d.Detail, Reason: string(d.Reason),
		})
	}
	return out
}

// silentOutsiders returns the nodes that do not answer on their peer port, although gossip lists them as alive.
func (m *Manager) silentOutsiders(ctx context.Context, outsiders []healing.Outsider) []ring.NodeID {
	ids := outsiderIDs(outsiders)
	answered := map[ring.NodeID]bool{m.opts.Self: true}
	// A node without a cluster serves little but pings.
	ping := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Ping{Ping: &peerpb.Ping{}}}
	m.opts.Peers.Multicast(ctx, m.opts.View, ids, ping,
		func(id ring.NodeID, _ *peerpb.PeerReply) { answered[id] = true })
	return slices.DeleteFunc(ids, func(id ring.NodeID) bool { return answered[id] })
}
