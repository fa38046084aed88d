package healing

import (
	"slices"

	"github.com/starling-db/starling/ring"
)

// voters returns the members that answered, divided by whether they vote on ring epochs.
func (in *Input) voters() (voting, abstaining []ring.NodeID) {
	for id, r := range in.Reports {
		if r.Abstains {
			abstaining = append(abstaining, id)
		} else {
			voting = append(voting, id)
		}
	}
	return voting, abstaining
}

func (in *Input) canCommitEpoch() bool {
	voting, _ := in.voters()
	return 2*len(voting) > len(in.members())-len(in.Voteless)
}

// checkVoters precedes the rules whose remedies change the ring, because those would fail too.
func (in *Input) checkVoters([]ring.NodeID) *Decision {
	if in.canCommitEpoch() {
		return nil
	}
	voting, abstaining := in.voters()
	d := waitf("only %d of the %d members can vote, which is not a majority", len(voting), len(in.members()))
	if len(abstaining) > 0 {
		d.Detail += "; " + in.list(abstaining) + " must abstain after a disk rollback"
	}
	return in.unlessStalled(d, stall{"voters", unmeasured, 0, ReasonNoMajority, in.restoreMajority()})
}

// awaitMember waits for a member to answer at the current epoch, or to become ready.
func (in *Input) awaitMember(id ring.NodeID, problem string, dead []ring.NodeID) *Decision {
	return in.unlessStalled(waitf("%s %s", in.node(id).Name, problem),
		stall{"member", unmeasured, 0, ReasonNodeNotReady, in.orBypass(in.restart(id), dead)})
}

// awaitData waits for an impaired member.
func (in *Input) awaitData(id ring.NodeID, dead []ring.NodeID) *Decision {
	r := in.Reports[id]
	_, rebuilding := r.Idle[WorkRebuild]
	if !r.Streaming && !rebuilding {
		return in.awaitMember(id, r.Impairment, dead)
	}
	d := waitf("%s %s", in.node(id).Name, r.Impairment)
	s := stall{"data", in.transferIdle(), 0, ReasonStreaming, in.restart(id)}
	switch {
	case r.PausedForSpace || r.DiskFull:
		d.Detail += ", and lacks the disk space"
		s.reason, s.remedy = ReasonDiskSpace, in.freeSpace(id)
	case len(dead) > 0:
		// A rebuild needs every owner. Self-healing may not break that cycle, because a write may have had
		// its only copies on the dead member and on the replica that is being rebuilt.
		s.reason, s.remedy = ReasonNodeDown, in.startOrGiveUp(dead)
	}
	return in.unlessStalled(d, s)
}

// awaitHints waits for a member to deliver its oldest hint. A full target is no reason to stop waiting:
// the write would keep one copy, which the next removal could take.
func (in *Input) awaitHints(id ring.NodeID, dead []ring.NodeID) *Decision {
	r := in.Reports[id]
	d := waitf("%s has yet to deliver hints from before the failure (starling hints)", in.node(id).Name)
	s := stall{"hints", r.Idle[WorkHints], retryTime, ReasonHandoff, in.restart(id)}
	full := in.nodesWhere(Report.lacksSpace)
	if slices.Contains(full, r.OldestHintTarget) {
		full, s.grace = []ring.NodeID{r.OldestHintTarget}, 0
	}
	if in.isSick(r.OldestHintTarget) {
		s.reason, s.remedy = ReasonUnstable, in.repair(r.OldestHintTarget)
	} else if len(full) > 0 {
		d.Detail += ", and the disk of " + in.list(full) + " is full"
		s.reason, s.remedy = ReasonDiskSpace, in.freeSpace(full...)
	}
	s.remedy = in.orBypass(s.remedy, dead)
	return in.unlessStalled(d, s)
}
