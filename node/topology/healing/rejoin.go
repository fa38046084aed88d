package healing

import (
	"cmp"
	"maps"
	"slices"

	"github.com/starling-db/starling/node/topology/planner"
	"github.com/starling-db/starling/ring"
)

// CheckRejoin returns nil if self-healing would add o, one of in.Rejoiners, after it has wiped its data. Otherwise,
// the node must keep its data, and the result says why. Waits that end at a known time are no obstacle. Disk space
// is not checked, because the wipe frees it.
func CheckRejoin(in *Input, o Outsider) *Decision {
	wiped := in.afterWipes()
	dead := wiped.failedMembers()
	d := cmp.Or(wiped.checkRecognized(o), wiped.checkObstacles(dead))
	if d == nil {
		if d = wiped.firstDecision(dead, wiped.checkSurvivors, wiped.checkUpgrade, wiped.checkDailyLimit, wiped.checkPlannable); d == nil {
			return nil
		}
		// As in Decide, these obstacles are not reported while a dead member may only be restarting.
		d = cmp.Or(wiped.firstDecision(dead, wiped.checkDelay), d)
	}
	d.Detail = o.Name + " keeps its data until it can rejoin: " + d.Detail
	return d
}

// afterWipes returns the input that would result if all Rejoiners wiped their data and became ready. One of them
// alone may be unable to rejoin, because a repair covers all dead members.
func (in *Input) afterWipes() *Input {
	out, view := *in, *in.View
	out.View, out.Outsiders = &view, slices.Clone(in.Outsiders)
	view.Nodes, view.Departed = slices.Clone(view.Nodes), maps.Clone(view.Departed)
	for _, o := range in.Rejoiners {
		o.Ready, o.SeenAliveBy = true, view.LivenessResponders
		if o.AutoJoin && !view.IsMemberName(o.Name) { // the node joins by itself, in any zone
			o.AutoJoin, o.Predecessor.Zone, o.Predecessor.Automatic, o.Predecessor.Returned = false, o.Zone, true, true
		}
		delete(view.Departed, o.ID)
		view.Nodes = append(slices.DeleteFunc(view.Nodes, func(n planner.Node) bool { return n.ID == o.ID }), o.Node)
		out.Outsiders = append(out.Outsiders, o)
	}
	slices.SortStableFunc(out.Outsiders, func(a, b Outsider) int { return cmp.Compare(a.Name, b.Name) })
	return &out
}

// checkRecognized requires that o would count as the namesake of a dead member, or as a returner.
func (in *Input) checkRecognized(o Outsider) *Decision {
	wrongZone := func(want, command string) *Decision {
		return blockf("its zone is %q instead of %q", o.Zone, want).
			withRemedy(ReasonPlacement, in.restart(o.ID)+" with its previous --zone"+orElse+command)
	}
	for _, m := range in.members() {
		switch {
		case in.node(m.ID).Name != o.Name:
		case m.Zone != o.Zone:
			return wrongZone(m.Zone, in.emptyFirst(o)+in.run("replace", []ring.NodeID{m.ID})+thenApply)
		case !slices.Contains(in.deadMembers(), m.ID):
			return in.awaitMember(m.ID, "is also the name of a member that some others see as alive", nil)
		default:
			return nil
		}
	}
	switch {
	case o.AutoJoin:
		return nil
	case !o.Predecessor.Automatic:
		return blockf("self-healing did not remove the last member with its name").withRemedy(ReasonNodeNotReady, in.join(o))
	case o.Predecessor.Zone != o.Zone:
		return wrongZone(o.Predecessor.Zone, in.join(o))
	}
	return in.checkEmptyReturner(o)
}

// checkPlannable requires that some option is safe once the delay has passed.
func (in *Input) checkPlannable(dead []ring.NodeID) (refusal *Decision) {
	due := *in
	due.Settings.Delay = 0
	for _, option := range due.options(dead) {
		_, err := due.Plan(option)
		if err == nil {
			return nil
		}
		refusal = cmp.Or(refusal, due.RefusePlan(option, err))
	}
	return refusal
}
