package healing

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

// A forecast has no rules of its own, which could differ from those that act. It edits the Input, and passes
// it to Decide and Choose.

// maxFailures limits the work of a forecast, because each failure needs a new layout.
const maxFailures = 16

// Failures returns the sets of members whose failure a forecast examines, and the number of members that
// it leaves out. If members have failed, those are the only set.
func (in *Input) Failures() (failures [][]ring.NodeID, unexamined int) {
	if failed := in.failedMembers(); len(failed) > 0 {
		return [][]ring.NodeID{failed}, 0
	}
	// The members of a zone usually have the same outcome, so the zones take turns.
	members, turn, seen := slices.Clone(in.members()), make(map[ring.NodeID]int), make(map[string]int)
	slices.SortFunc(members, func(a, b ring.Member) int { return cmp.Compare(in.node(a.ID).Name, in.node(b.ID).Name) })
	for _, m := range members {
		turn[m.ID] = seen[m.Zone]
		seen[m.Zone]++
	}
	slices.SortStableFunc(members, func(a, b ring.Member) int { return cmp.Compare(turn[a.ID], turn[b.ID]) })
	for _, m := range members[:min(len(members), maxFailures)] {
		failures = append(failures, []ring.NodeID{m.ID})
	}
	return failures, len(members) - len(failures)
}

// After returns the input that Decide would get once the members have been dead for the delay, if nothing else
// changes and self-healing is active. It assumes that an outsider becomes ready when it is invited, unless it is
// among the silent nodes or an invitation has already failed.
func (in *Input) After(dead, silent []ring.NodeID) *Input {
	out, view := *in, *in.View
	out.View, out.sick = &view, ring.NodeID{}
	out.Settings.On, out.Settings.SuspendedUntil = true, time.Time{}
	out.Reports = make(map[ring.NodeID]Report)
	for id, r := range in.Reports {
		if slices.Contains(dead, id) {
			continue
		}
		r.DeadFor, r.Settled, r.OldestHint = make(map[ring.NodeID]time.Duration), in.Settings.Delay, 0
		maps.Copy(r.DeadFor, in.Reports[id].DeadFor)
		for _, member := range dead {
			r.DeadFor[member] = max(r.DeadFor[member], in.Settings.Delay)
		}
		out.Reports[id] = r
	}
	out.Outsiders = slices.Clone(in.Outsiders)
	for i := range out.Outsiders {
		o := &out.Outsiders[i]
		if o.Ready = in.wouldBeReady(*o, silent); o.Ready {
			o.SeenAliveBy = view.LivenessResponders
		} else {
			o.Invited, o.InvitedFor = true, readyTimeout
		}
	}
	view.Nodes = slices.Clone(view.Nodes)
	for i, n := range view.Nodes {
		if slices.Contains(dead, n.ID) {
			view.Nodes[i].Alive, view.Nodes[i].Ready, view.Nodes[i].SeenAliveBy = false, false, nil
		} else if at := slices.IndexFunc(out.Outsiders, func(o Outsider) bool { return o.ID == n.ID }); at >= 0 {
			view.Nodes[i] = out.Outsiders[at].Node
		}
	}
	return &out
}

func (in *Input) wouldBeReady(o Outsider, silent []ring.NodeID) bool {
	invitationFailed := o.Invited && o.InvitedFor >= readyTimeout && !in.isReady(o)
	return !invitationFailed && !o.LacksDataKey && !slices.Contains(silent, o.ID)
}

// Spares returns the nodes that self-healing would add now or after some failure, and those that it would
// pass over only because they do not become ready. It omits the nodes that have the name of a member.
func (in *Input) Spares(silent []ring.NodeID) (usable, unusable []ring.NodeID) {
	for _, o := range in.Rejoiners {
		if o.Returns() {
			usable = append(usable, o.ID)
		}
	}
	wanted := in.returners()
	for _, m := range in.members() {
		wanted = append(wanted, in.spares(m.ID)...)
	}
	for _, o := range in.Outsiders {
		switch {
		case !slices.ContainsFunc(wanted, func(w Outsider) bool { return w.ID == o.ID }):
		case in.wouldBeReady(o, silent):
			usable = append(usable, o.ID)
		default:
			unusable = append(unusable, o.ID)
		}
	}
	return usable, unusable
}
