package healing

import (
	"slices"
	"time"

	"github.com/starling-db/starling/ring"
)

// Sickness is one member's record of another that is flapping or stalled; see peerpb.SickNode.
type Sickness struct {
	For         time.Duration
	DiskStalled bool
	Version     string
}

// isSick reports whether a majority of the members see a member as flapping or stalled.
func (in *Input) isSick(id ring.NodeID) bool { return in.sicknessObservers(id) >= in.majority() }

// sicknessObservers counts the members that see a member as flapping or stalled.
func (in *Input) sicknessObservers(id ring.NodeID) (observers int) {
	for _, r := range in.Reports {
		if _, sick := r.Sick[id]; sick {
			observers++
		}
	}
	return observers
}

// sickFor returns how long a majority have seen a member as sick while no other member has failed.
func (in *Input) sickFor(id ring.NodeID) time.Duration {
	return in.agreed(func(r Report) time.Duration { return r.Sick[id].For })
}

// chooseSickMember returns the member that counts as dead although it runs at times, or the zero ID. Removing
// it is as safe as removing a dead member that returns during the rebalance.
//
// Dead members come first, because a sick one can still be a source for their partitions.
func (in *Input) chooseSickMember(dead []ring.NodeID) (none ring.NodeID) {
	for _, m := range in.members() {
		if !in.isSick(m.ID) || slices.ContainsFunc(dead, func(id ring.NodeID) bool { return id != m.ID }) {
			continue
		}
		_, hasNamesake := in.namesake(m.ID)
		isPlainlyDead := len(dead) > 0 && (hasNamesake || in.downFor(m.ID) >= in.Settings.Delay)
		if !isPlainlyDead && (len(in.returners()) == 0 || in.sickFor(m.ID) >= in.Settings.Delay) {
			return m.ID
		}
	}
	return none
}

// condition returns the word for the state of a member that counts as dead.
func (in *Input) condition(id ring.NodeID) string {
	if id != in.sick {
		return "dead"
	}
	for _, r := range in.Reports {
		if r.Sick[id].DiskStalled {
			return "stalled"
		}
	}
	return "flapping"
}

// checkSickMember refuses to give up a sick member if its replacement would probably fail in the same way.
func (in *Input) checkSickMember([]ring.NodeID) *Decision {
	if in.sick == (ring.NodeID{}) {
		return nil
	}
	name, condition := in.node(in.sick).Name, in.condition(in.sick)
	for _, m := range in.members() {
		if s, isSick := in.Reports[m.ID].Sick[in.sick]; isSick && s.Version != in.Reports[m.ID].Version {
			return blockf("%s is %s, and runs another release than %s; roll it back or finish the upgrade",
				name, condition, in.node(m.ID).Name).withRemedy(ReasonUpgrade, sameRelease)
		}
	}
	if in.RecentActions > 0 && in.RecentActions == in.Settings.MaxPerDay-1 {
		// The cause may move from node to node, or return with the node.
		return blockf("%s is %s, but the last action in 24 hours is kept for a dead member; stop the node", name, condition).
			withRemedy(ReasonDailyLimit, "stop "+name)
	}
	return nil
}
