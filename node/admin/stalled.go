package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/ring"
)

// remedy is the operator action needed for an unreachable node that blocks a rebalance. If a node
// needs several remedies, the highest value applies.
type remedy uint8

const (
	noRemedy remedy = iota
	// remedySkipNode applies to a node that the rebalance removes. The operator must declare it
	// permanently lost ("starling cluster skip"). No acknowledged write is lost.
	remedySkipNode
	// remedyAcceptLoss is like remedySkipNode, but the operator must also accept the loss of the writes
	// that only the skipped nodes hold.
	remedyAcceptLoss
	// remedyRestart means that the operator must restart the node, because it remains a member
	// after the rebalance and therefore cannot be skipped.
	remedyRestart
)

// rebalanceOutage describes the unreachable members during a rebalance.
type rebalanceOutage struct {
	epoch   *ring.Epoch    // holds the ring layouts before and after the rebalance
	quorums []ring.Quorums // each combination of replication group, R and W in use
	// down is the set of unreachable members, and declaredDead is the set that operators declared
	// dead.
	down, declaredDead map[ring.NodeID]bool
	departed           map[ring.NodeID]metadata.Departure // nodes that are out of the ring
}

// remedies returns the operator action for each unreachable node that blocks the rebalance. blocked
// lists the unmet conditions that keep the rebalance from committing.
func (o rebalanceOutage) remedies(blocked []ring.Block) map[ring.NodeID]remedy {
	out := make(map[ring.NodeID]remedy)
	for _, b := range blocked {
		for _, id := range o.blockingNodes(b) {
			out[id] = max(out[id], o.remedyFor(id, remedySkipNode))
		}
		if b.Rule == ring.NewComplete {
			sources, r := o.downStreamSources(b.Partition, b.N)
			for _, id := range sources {
				out[id] = max(out[id], o.remedyFor(id, r))
			}
		}
	}
	return out
}

// blockingNodes returns the unreachable nodes that the rebalance needs in order to meet b, one of
// its conditions for committing. It returns nil if the reachable owners are enough. If restarting
// the nodes that stay in the ring would be enough, it omits the nodes that are leaving.
func (o rebalanceOutage) blockingNodes(b ring.Block) []ring.NodeID {
	down := o.downNodesAmong(b.Missing)
	shortfall := b.Need - b.Have - (len(b.Missing) - len(down))
	if shortfall <= 0 {
		return nil
	}
	staying := slices.DeleteFunc(slices.Clone(down), func(id ring.NodeID) bool { return !o.remainsMember(id) })
	if len(staying) >= shortfall {
		return staying
	}
	return down
}

// downStreamSources returns the unreachable owners of partition p that the new owners need as
// streaming sources. It returns nil if the reachable owners suffice. The returned remedy applies
// only to nodes that are leaving the ring.
func (o rebalanceOutage) downStreamSources(p, group int) ([]ring.NodeID, remedy) {
	need := 0
	for _, q := range o.quorums {
		if q.N == group {
			need = max(need, o.epoch.SourcesNeeded(p, q))
		}
	}
	sources := slices.DeleteFunc(slices.Clone(o.epoch.Owners(p, group)),
		func(id ring.NodeID) bool { return o.departed[id].DataLost })
	down := o.downNodesAmong(sources)
	if len(sources)-len(down) >= need {
		return nil, noRemedy
	}
	leaving := func(id ring.NodeID) bool { return o.declaredDead[id] || o.down[id] && !o.remainsMember(id) }
	if transfer.CanStreamWithoutDead(o.epoch, p, group, o.quorums, leaving) {
		return slices.DeleteFunc(down, func(id ring.NodeID) bool { return o.declaredDead[id] }), remedySkipNode
	}
	return down, remedyAcceptLoss
}

func (o rebalanceOutage) downNodesAmong(ids []ring.NodeID) []ring.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id ring.NodeID) bool { return !o.down[id] })
}

// remainsMember reports whether id is still a member after the rebalance.
func (o rebalanceOutage) remainsMember(id ring.NodeID) bool {
	_, member := o.epoch.Next.Member(id)
	return member
}

// remedyFor returns remedyRestart if id remains a member, and ifLeaving otherwise.
func (o rebalanceOutage) remedyFor(id ring.NodeID, ifLeaving remedy) remedy {
	if o.remainsMember(id) {
		return remedyRestart
	}
	return ifLeaving
}

// adviceForBlockers returns instructions for the operator about the unreachable nodes that block a
// rebalance, one line per [remedy]. e holds the ring layouts before and after the rebalance.
func (s *topologyHandler) adviceForBlockers(
	snap *metadata.Snapshot, e *ring.Epoch, quorums []ring.Quorums, blocked []ring.Block,
) []string {
	o := rebalanceOutage{
		epoch: e, quorums: quorums, down: map[ring.NodeID]bool{}, declaredDead: snap.DeclaredDead(e),
		departed: snap.Departed,
	}
	for _, m := range slices.Concat(e.Base.Members(), e.Next.Members()) {
		o.down[m.ID] = m.ID != s.self && s.detector.State(m.ID) != membership.Alive
	}
	names := make(map[remedy][]string)
	for id, r := range o.remedies(blocked) {
		names[r] = append(names[r], s.view.Name(id))
	}
	var out []string
	for _, r := range slices.Sorted(maps.Keys(names)) {
		slices.Sort(names[r])
		out = append(out, r.instructions(names[r]))
	}
	return out
}

// instructions returns the instructions for applying r to the named nodes.
func (r remedy) instructions(names []string) string {
	nodes, args := strings.Join(names, ", "), strings.Join(names, " ")
	switch r {
	case remedySkipNode:
		return fmt.Sprintf("the rebalance cannot finish while these nodes are down: %s. "+
			"If they are permanently lost, leave the rebalance running and run: "+
			"starling cluster skip %s", nodes, args)
	case remedyAcceptLoss:
		return fmt.Sprintf("the rebalance cannot finish while these nodes are down: %s. "+
			"These nodes may hold the only replicas of some acknowledged writes. "+
			"To accept the loss of these writes, leave the rebalance running and run: "+
			"starling cluster skip %s --accept-loss", nodes, args)
	}
	return fmt.Sprintf(
		"the rebalance cannot finish while these nodes are down: %s. Restart them. If they are permanently lost, "+
			"use starling cluster remove or replace (run starling cluster abort first if the rebalance has started)",
		nodes)
}

// downNodeAdviceForPlan returns instructions for the operator about the unreachable nodes that would block
// a rebalance that has not started yet.
func (s *topologyHandler) downNodeAdviceForPlan(snap *metadata.Snapshot, joint *ring.Epoch) []string {
	var quorums []ring.Quorums
	for _, b := range snap.Buckets() {
		if q := (ring.Quorums{
			N: joint.Column(b.ID, b.ReplicationGroup), R: b.R, W: b.W,
		}); !slices.Contains(quorums, q) {
			quorums = append(quorums, q)
		}
	}
	tracker := transfer.NewCompletionTracker(joint, quorums)
	for id, d := range snap.Departed {
		if d.HandedOffOrDead {
			tracker.StopWaitingForEpoch(id)
		}
	}
	return s.adviceForBlockers(snap, joint, quorums, tracker.CommitBlockers())
}
