package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// In these incidents, several members fail from one cause, which a repair would spread.
const (
	WrongDirectory IncidentKind = "wrong-directory" // a rollout restarts members on empty disks, and is reverted
	SharedCrash    IncidentKind = "shared-crash"    // three members keep crashing, and then one stays down
)

var sharedKinds = []IncidentKind{WrongDirectory, WrongDirectory, SharedCrash}

// runShared runs an incident of one of the sharedKinds.
func (inc *runningIncident) runShared(ctx context.Context) {
	if members := inc.shuffledMembers(); inc.Kind == WrongDirectory {
		inc.rollOutWrongDirectory(ctx, members)
	} else {
		inc.crashUntilOneStaysDown(ctx, members[:3])
	}
	inc.awaitHealed(ctx)
}

// rollOutWrongDirectory proceeds for as long as the cluster recovers, and then reverts all changed nodes at once.
func (inc *runningIncident) rollOutWrongDirectory(ctx context.Context, members []int) {
	inc.truth.update(func(t *healingTruth) {
		if t.hasEphemeralDisks { // nothing would stop the rollout
			members = members[:1]
		}
	})
	var reverts []func(int)
	for _, i := range members {
		inc.trace.add(hostID(i), "restarts with a wrong directory")
		reverts = append(reverts, inc.unmount(i))
		if !inc.healsByItself(ctx) {
			break
		}
	}
	if len(reverts) == 2 {
		inc.count("a rollout stopped at its second node")
		if oneIn(inc.rng, 2) { // the first node then cannot rejoin without the operator
			var actions int
			inc.truth.update(func(t *healingTruth) { actions = len(t.removals) })
			inc.runCommand(ctx, []string{"cluster", "self-healing", "on", "--max-per-day", fmt.Sprint(actions)})
		}
	}
	for n, revert := range slices.Backward(reverts) {
		inc.trace.add(hostID(members[n]), "is reverted")
		revert(members[n])
	}
}

// healsByItself reports whether the cluster recovers without any remedy.
func (h *healingRun) healsByItself(ctx context.Context) bool {
	for start := time.Now(); time.Since(start) < blockedTime+healingDelay; {
		if sleep(ctx, 2*time.Second) != nil || h.hasFailed() {
			return false
		}
		if h.unhealedReason(ctx) == "" {
			return true
		}
	}
	return false
}

// crashUntilOneStaysDown keeps the first node down for longer than the delay, while the others still count as sick.
func (inc *runningIncident) crashUntilOneStaysDown(ctx context.Context, nodes []int) {
	inc.crashTogether(ctx, 5, nodes)
	inc.truth.update(func(t *healingTruth) { t.sharedCrashSince = inc.start })
	inc.checkNotIdle(ctx)
	inc.in.deactivate(nodes[0])
	_ = sleep(ctx, blockedTime)
	inc.in.activate(nodes[0])
	inc.crashTogether(ctx, 1, nodes[1:])
	inc.truth.update(func(t *healingTruth) { t.sharedCrashSince = time.Time{} })
	_ = sleep(ctx, recoveryTime+noticeTime)
}

// checkNotIdle checks the status between the crashes of a SharedCrash.
func (h *healingRun) checkNotIdle(ctx context.Context) {
	status, err := h.clusterStatus(ctx)
	flapping := slices.DeleteFunc(status.GetNodes(), func(n *pb.NodeStatus) bool { return !n.GetMember() || !n.GetFlapping() })
	if err != nil || len(flapping) < 2 || len(h.plan.Faults) > 0 {
		// Brief faults can restart the node that answers, or lose the reports that it asks for.
		h.coverage.Excuse(healingChecker, "status without a reliable witness", 1)
		return
	}
	h.coverage.Judge(healingChecker, 1)
	if status.GetSelfHealing().GetState() == pb.SelfHealingStatus_STATE_IDLE {
		h.violated(healingChecker, "self-healing is idle while %d members keep crashing", len(flapping))
	}
}

// checkWipe checks a removed node that has wiped itself. If its host has a member, it needs an action to replace it.
func (h *healingRun) checkWipe(host int) {
	e, successor := h.newestEpoch(), h.memberOn(host)
	if successor.ID.IsZero() || slices.Contains(e.Leaving(), successor.ID) {
		return
	}
	h.coverage.Judge(healingChecker, 1)
	h.truth.update(func(t *healingTruth) {
		actions := 0
		for epoch := range t.removals {
			if epoch <= e.Number {
				actions++
			}
		}
		if actions >= t.maxPerDay {
			h.violated(healingChecker, "%s wiped itself, although the daily limit keeps it from rejoining", nodeName(host))
		}
	})
}

// The methods of healingTruth in this file require t.mu.

// checkEmptyJoiners lets an empty node take its predecessor's place on only one host. No run lasts a day.
func (t *healingTruth) checkEmptyJoiners(e *ring.Epoch) string {
	for _, id := range e.Joining() {
		host := t.nodes[id].host
		isSpare := len(e.Leaving()) > 0 && !slices.Contains(t.names(e.Leaving()), nodeName(host))
		isSecond := t.anyNode(func(n *nodeTruth) bool { return n.isEmpty && n.wasMember && n.host != host })
		if t.nodes[id].isEmpty && isSecond && !isSpare && !t.hasEphemeralDisks {
			return fmt.Sprintf("%s is the second member to come back with an empty disk", nodeName(host))
		}
	}
	return ""
}

// checkSharedCrash forbids removals during a SharedCrash, provided that some member has run throughout and seen it.
func (t *healingTruth) checkSharedCrash(e *ring.Epoch) string {
	for _, m := range e.Base.Members() {
		if n := t.nodes[m.ID]; n.process != 0 && n.changedAt.Before(t.sharedCrashSince) {
			return fmt.Sprintf("%s has seen that two other members keep crashing", nodeName(n.host))
		}
	}
	return ""
}
