package healing

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/encoding/shellquote"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// maxShortDelay limits two waits that are otherwise as long as the delay: for a volume that may only
// have failed to mount, and for further members after one has returned.
const maxShortDelay = 3 * time.Minute

// Decision is the result of Decide.
type Decision struct {
	State  pb.SelfHealingStatus_State
	Detail string
	// Reason and Remedy are set only in STATE_BLOCKED.
	Reason Reason
	Remedy string
	// Dead lists the dead members.
	Dead []ring.NodeID
	// Sick is the member of Dead that is only flapping or stalled, or the zero ID.
	Sick ring.NodeID
	// Invite lists the nodes that must adopt the cluster metadata before they can be chosen.
	Invite []ring.NodeID
	// Options lists the changes to try, best first. It is set only in STATE_HEALING.
	Options []Option

	// timer and idle are those of the wait's stall, if it has one.
	timer string
	idle  time.Duration
}

// waitf returns a wait. Unless the wait ends at a known time, pass it to unlessStalled.
func waitf(format string, args ...any) *Decision {
	return &Decision{State: pb.SelfHealingStatus_STATE_WAITING, Detail: fmt.Sprintf(format, args...)}
}

// blockf returns an obstacle, which withRemedy must complete.
func blockf(format string, args ...any) *Decision {
	return &Decision{State: pb.SelfHealingStatus_STATE_BLOCKED, Detail: fmt.Sprintf(format, args...)}
}

// Decide returns what self-healing should do next. Self-healing must be on.
func Decide(in *Input) Decision {
	dead := in.failedMembers()
	if len(dead) == 0 && len(in.returners()) == 0 {
		return *cmp.Or(in.checkSharedCause(nil), in.checkEmptyReturners(), &Decision{State: pb.SelfHealingStatus_STATE_IDLE})
	}
	// Obstacles that need an operator come before the delay, so that they are reported early.
	return *in.firstDecision(dead, in.checkObstacles, in.checkSuspension, in.checkDelay, in.checkSurvivors, in.checkUpgrade,
		in.checkSettled, in.checkDailyLimit, in.chooseOptions)
}

// failedMembers returns the members that count as dead, and sets in.sick.
func (in *Input) failedMembers() []ring.NodeID {
	dead := in.deadMembers()
	if in.sick = in.chooseSickMember(dead); in.sick != (ring.NodeID{}) {
		return []ring.NodeID{in.sick}
	}
	return dead
}

// firstDecision applies the rules in order until one decides. It returns nil if none does.
func (in *Input) firstDecision(dead []ring.NodeID, rules ...func(dead []ring.NodeID) *Decision) *Decision {
	for _, rule := range rules {
		if d := rule(dead); d != nil {
			d.Dead, d.Sick = dead, in.sick
			return d
		}
	}
	return nil
}

// checkObstacles precedes every removal, replacement, addition and wipe.
func (in *Input) checkObstacles(dead []ring.NodeID) *Decision {
	return in.firstDecision(dead, in.checkMajority, in.checkVoters, in.checkOtherChanges, in.checkSharedCause,
		in.checkSickMember, in.checkOutage, in.checkLoss, in.checkEmptyNamesakes)
}

func (in *Input) shortDelay() time.Duration { return min(in.Settings.Delay, maxShortDelay) }

func (in *Input) checkMajority([]ring.NodeID) *Decision {
	if len(in.Reports) < in.majority() {
		return blockf("only %d of the %d members answer, which is not a majority", len(in.Reports), len(in.members())).
			withRemedy(ReasonNoMajority, in.restoreMajority())
	}
	return nil
}

// checkOtherChanges gives way to a running rebalance, and to an operator's staged changes.
func (in *Input) checkOtherChanges([]ring.NodeID) *Decision {
	switch {
	case in.View.Epoch.Joint(): // CheckRebalance times this wait
		return waitf("a rebalance is in progress (starling cluster status)")
	case len(in.View.StagedChanges) > 0:
		return blockf("an operator has staged a topology change; apply or withdraw it (starling cluster plan)").
			withRemedy(ReasonStagedChange, "run starling cluster apply"+orElse+"run starling cluster unstage")
	}
	return nil
}

// checkOutage refuses to act on the failure of a datacenter or zone, whose nodes are likely to return.
// The failure of a zone with one member is that of a node.
func (in *Input) checkOutage(dead []ring.NodeID) *Decision {
	layout := in.View.Epoch.Base
	for _, id := range dead {
		m, _ := layout.Member(id)
		datacenter := ring.Datacenter(m.Zone)
		if _, up := in.census(dead, func(zone string) bool { return ring.Datacenter(zone) == datacenter }); up == 0 {
			return blockf("all of datacenter %q is unreachable, which may be an outage or a network partition", datacenter).
				withRemedy(ReasonOutage, in.start(dead...)+orElse+"run starling cluster evacuate "+shellquote.Positional(datacenter))
		}
		if down, up := in.census(dead, func(zone string) bool { return zone == m.Zone }); up == 0 && down > 1 {
			return blockf("all of zone %q is unreachable, which may be an outage or a network partition", m.Zone).
				withRemedy(ReasonOutage, in.startOrGiveUp(dead))
		}
	}
	return nil
}

// census counts the dead members and the live nodes in the matching zones.
//
// Nodes that are not members count too: a live spare proves that its zone is reachable.
func (in *Input) census(dead []ring.NodeID, matches func(zone string) bool) (down, up int) {
	for _, m := range in.members() {
		switch {
		case !matches(m.Zone):
		case slices.Contains(dead, m.ID):
			down++
		default:
			up++
		}
	}
	for _, o := range in.Outsiders {
		if matches(o.Zone) {
			up++
		}
	}
	return down, up
}

func (in *Input) checkSuspension([]ring.NodeID) *Decision {
	if !in.Settings.Active(in.Now) {
		return waitf("self-healing is suspended until %s", in.Settings.SuspendedUntil.UTC().Format(time.RFC3339))
	}
	return nil
}

func (in *Input) checkDelay(dead []ring.NodeID) *Decision {
	for _, id := range dead {
		delay, action := in.Settings.Delay, "it is replaced or removed"
		if _, ok := in.namesake(id); ok {
			delay, action = in.shortDelay(), "the new node with its name replaces it"
		}
		if elapsed := in.deadFor(id); elapsed < delay {
			return waitf("%s has been %s for %v; %s after %v",
				in.node(id).Name, in.condition(id), elapsed.Truncate(time.Second), action, delay)
		}
	}
	return nil
}

// checkSurvivors requires all other members to hold their data and to be able to stream it.
// This also makes a repair wait until the previous one is complete.
func (in *Input) checkSurvivors(dead []ring.NodeID) *Decision {
	predatesFailure := func(age time.Duration) bool {
		return slices.ContainsFunc(dead, func(id ring.NodeID) bool { return age > 0 && age >= in.downFor(id) })
	}
	for _, m := range in.members() {
		r, answered := in.Reports[m.ID]
		switch {
		case slices.Contains(dead, m.ID):
		case !answered:
			return in.awaitMember(m.ID, "does not answer, but some members see it as alive", dead)
		case r.Epoch != in.View.Epoch.Number:
			return in.awaitMember(m.ID, "is at another ring epoch", dead)
		case len(dead) == 0 && r.PausedForSpace:
			// The returned node brings the space that this member waits for, and a join gives up no replica.
		case r.Impairment != "":
			return in.awaitData(m.ID, dead)
		case predatesFailure(r.OldestHint) && !in.hintsMayNeed(r.HintBuckets, dead):
			// The dead member may have the only other copy of such a write.
			return in.awaitHints(m.ID, dead)
		}
	}
	return nil
}

// hintsMayNeed reports whether the hints of each of the buckets can be undeliverable until the dead members
// are gone. A hint from before a topology change goes to a write quorum of the current owners.
func (in *Input) hintsMayNeed(buckets []uint64, dead []ring.NodeID) bool {
	e, gone := in.View.Epoch, setOf(dead)
	lacksQuorum := make(map[ring.Quorums]bool)
	for _, b := range in.View.Buckets {
		if !slices.Contains(buckets, b.ID) {
			continue
		}
		q := quorumsOf(e, b)
		if ring.IsPerDatacenter(q.W) {
			q.W = ring.EachQuorum // see coordinator.WriteToOwnersRequest
		}
		for p := 0; p < e.Partitions() && !lacksQuorum[q]; p++ {
			lacksQuorum[q] = !e.HoldsWriteQuorum(p, q, func(id ring.NodeID) bool { return !gone[id] })
		}
		if !lacksQuorum[q] {
			return false
		}
	}
	return len(lacksQuorum) > 0
}

func (in *Input) checkUpgrade(dead []ring.NodeID) *Decision {
	var versions []string
	for _, r := range in.Reports {
		versions = append(versions, r.Version)
	}
	if first, last := slices.Min(versions), slices.Max(versions); first != last {
		return blockf("the members run different releases (%s and %s); finish the upgrade", first, last).
			withRemedy(ReasonUpgrade, in.orBypass(sameRelease, dead))
	}
	return nil
}

// checkSettled waits for the stragglers at the end of an outage, and for the end of a rolling restart.
func (in *Input) checkSettled(dead []ring.NodeID) *Decision {
	if elapsed := in.agreed(func(r Report) time.Duration { return r.Settled }); elapsed < in.shortDelay() {
		d := waitf("the other members have been stable for %v of the required %v", elapsed.Truncate(time.Second), in.shortDelay())
		remedy := in.orBypass("stop the member that keeps restarting (starling doctor)", dead)
		return in.unlessStalled(d, stall{"settled", unmeasured, in.shortDelay(), ReasonUnstable, remedy})
	}
	return nil
}

// checkDailyLimit stops a cascade, in which each repair is followed by another failure.
func (in *Input) checkDailyLimit(dead []ring.NodeID) *Decision {
	if len(dead) > 0 && in.RecentActions >= in.Settings.MaxPerDay {
		return blockf("self-healing has reached its limit of actions in 24 hours (%d); find out why nodes keep failing",
			in.Settings.MaxPerDay).withRemedy(ReasonDailyLimit, in.raiseDailyLimit(dead))
	}
	return nil
}

// chooseOptions is the last rule, and always decides.
func (in *Input) chooseOptions(dead []ring.NodeID) *Decision {
	var invite, starting, failed []ring.NodeID
	for _, o := range in.wanted(dead) {
		switch {
		case in.isReady(o), o.LacksDataKey:
		case !o.Invited:
			invite = append(invite, o.ID)
		case o.InvitedFor < readyTimeout:
			starting = append(starting, o.ID)
		default:
			failed = append(failed, o.ID)
		}
	}
	if pending := slices.Concat(invite, starting); len(pending) > 0 {
		d := waitf("%s must become ready to join", in.list(pending))
		d.Invite = invite
		return in.unlessStalled(d, stall{"invitation", unmeasured, readyTimeout, ReasonNodeNotReady, in.restart(pending...)})
	}
	options := in.options(dead)
	if len(options) == 0 {
		names := cmp.Or(in.list(failed), "the new node")
		return cmp.Or(in.checkDataKeys(dead),
			blockf("%s is not ready to join, or some members cannot reach it; check its log", names).
				withRemedy(ReasonNodeNotReady, "restart "+names))
	}
	return &Decision{State: pb.SelfHealingStatus_STATE_HEALING, Options: options}
}
