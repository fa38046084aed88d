package admin

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// adviceForBlockers returns instructions for the operator about the unreachable nodes that block a
// rebalance, one line per remedy. e holds the ring layouts before and after the rebalance.
func (s *topologyHandler) adviceForBlockers(
	snap *metadata.Snapshot, e *ring.Epoch, quorums []ring.Quorums, blocked []ring.Block,
) []string {
	o := planner.Outage{
		Epoch: e, Quorums: quorums, Down: s.downMembers(e), DeclaredDead: snap.DeclaredDead(e),
		Departed: snap.Departed, Waived: snap.WaivedQuorums(e),
	}
	names := make(map[planner.Remedy][]string)
	for id, r := range o.Remedies(blocked) {
		names[r] = append(names[r], s.view.Name(id))
	}
	var out []string
	for _, r := range slices.Sorted(maps.Keys(names)) {
		slices.Sort(names[r])
		if snap.Healing && e.Number == snap.Epoch.Number {
			out = append(out, automaticRemedyInstructions(r, names[r], snap.SelfHealing.Active(s.clock.WallTime())))
		} else {
			out = append(out, remedyInstructions(r, names[r]))
		}
	}
	return out
}

// downMembers returns the unreachable members of both layouts of e.
func (s *topologyHandler) downMembers(e *ring.Epoch) map[ring.NodeID]bool {
	down := make(map[ring.NodeID]bool)
	for _, m := range slices.Concat(e.Base.Members(), e.Next.Members()) {
		down[m.ID] = m.ID != s.self && s.detector.State(m.ID) != membership.Alive
	}
	return down
}

// remedyInstructions returns the instructions for applying r to the named nodes.
func remedyInstructions(r planner.Remedy, names []string) string {
	nodes, args := strings.Join(names, ", "), strings.Join(names, " ")
	switch r {
	case planner.RemedySkipNode:
		return fmt.Sprintf("the rebalance cannot finish while these nodes are down: %s. "+
			"If they are permanently lost, leave the rebalance running and run: "+
			"starling cluster skip %s", nodes, args)
	case planner.RemedyAcceptLoss:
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

// automaticRemedyInstructions is remedyInstructions for a rebalance that self-healing began. Such a
// rebalance needed no skip when it began, so it needs one only because a bucket has since been created or
// altered. An abort resolves that without a loss. healingActive is true if self-healing will abort by itself.
func automaticRemedyInstructions(r planner.Remedy, names []string, healingActive bool) string {
	text := "the automatic rebalance cannot finish while these nodes are down: " + strings.Join(names, ", ") + ". "
	if r == planner.RemedyRestart {
		text += "Restart them. "
	} else {
		text += "Restart them, or undo the change to a bucket that was created or altered during the rebalance. "
	}
	if healingActive {
		return text + "Otherwise self-healing aborts the rebalance and decides again"
	}
	return text + "Otherwise run: starling cluster abort"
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
	return s.adviceForBlockers(snap, joint, quorums, tracker.CommitBlockers(s.downMembers(joint)))
}
