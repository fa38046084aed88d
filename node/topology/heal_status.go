package topology

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/healing"
	"github.com/starling-db/starling/node/topology/planner"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// Assessment says what self-healing and the latest rebalance are doing or waiting for.
type Assessment struct {
	Healing, Rebalance healing.Decision
	mayRejoin          [][]byte // see peerpb.HealingReport
}

// observation is the latest result of WatchWaits.
type observation struct {
	Assessment
	epoch  uint64
	timers healing.WaitTimers
}

// WatchWaits times the cluster's waits until ctx is done, even if self-healing is off. Only the members that
// would run self-healing observe, and they send no request while nothing is pending.
func (m *Manager) WatchWaits(ctx context.Context) {
	last := m.opts.View.MonotonicNow()
	for workers.Sleep(ctx, RingCheckInterval) {
		snap, now := m.opts.Metadata.Snapshot(), m.opts.View.MonotonicNow()
		previous := m.observed.Load()
		if rank := m.opts.View.RankAmongLiveMembers(snap.Epoch); rank < 0 || rank >= maxHealers {
			m.observed.Store(nil)
			last = now
			continue
		}
		if previous != nil && now-last < healInterval(snap) {
			continue
		}
		next := &observation{Assessment: m.assess(ctx, snap, false), epoch: snap.Epoch.Number}
		if previous != nil && previous.epoch == next.epoch {
			elapsed := min(now-last, 3*healInterval(snap)) // a paused process has observed nothing
			next.timers = previous.timers.Advance(elapsed, snap.SelfHealing.Delay, next.Healing, next.Rebalance)
		}
		m.observed.Store(next)
		last = now
	}
}

// LatestAssessment returns the result of WatchWaits, if this node is one of the observers. It does no I/O.
func (m *Manager) LatestAssessment() (a Assessment, observes bool) {
	if o := m.observed.Load(); o != nil {
		return o.Assessment, true
	}
	return a, false
}

// observedWaits returns the value of peerpb.HealingReport.WaitedMs.
func (m *Manager) observedWaits(epoch uint64) map[string]int64 {
	waited := make(map[string]int64)
	if o := m.observed.Load(); o != nil && o.epoch == epoch {
		for key, d := range o.timers.Waited() {
			waited[key] = d.Milliseconds()
		}
	}
	return waited
}

// HealingStatus reports what self-healing is doing or waiting for, and the rebalance if it is blocked. Both
// are nil if this node has no cluster. Unless local is true, it may query the other nodes.
func (m *Manager) HealingStatus(ctx context.Context, local bool) (*pb.SelfHealingStatus, *pb.BlockedRebalance) {
	snap, now := m.opts.Metadata.Snapshot(), m.opts.Clock.WallTime()
	if !snap.Bootstrapped() {
		return nil, nil
	}
	settings, a := snap.SelfHealing, m.assess(ctx, snap, local)
	out := &pb.SelfHealingStatus{
		DelayMs: settings.Delay.Milliseconds(), MaxPerDay: uint32(settings.MaxPerDay), Disks: settings.Disks,
		ActionsLastDay:  uint32(recentHealings(snap, now)),
		BlockingBuckets: healing.BlockingBuckets(snap.Epoch, plannerBuckets(snap)), ExpendableBuckets: snap.ExpendableBuckets(),
	}
	m.describeDecision(a.Healing, out)
	if settings.On && !settings.Active(now) {
		out.SuspendedUntilMs = settings.SuspendedUntil.UnixMilli()
	}
	if r := a.Rebalance; r.State == pb.SelfHealingStatus_STATE_BLOCKED {
		return out, &pb.BlockedRebalance{Reason: string(r.Reason), Detail: r.Detail, Remedy: r.Remedy}
	}
	return out, nil
}

func (m *Manager) describeDecision(d healing.Decision, out *pb.SelfHealingStatus) {
	out.State, out.Detail, out.Reason, out.Remedy = d.State, d.Detail, string(d.Reason), d.Remedy
	for _, id := range d.Dead {
		out.Dead = append(out.Dead, m.opts.View.Name(id))
	}
	slices.Sort(out.Dead)
}

// assess queries the other nodes if the result depends on them, unless local is true.
func (m *Manager) assess(ctx context.Context, snap *metadata.Snapshot, local bool) (a Assessment) {
	on, rebalancing := snap.SelfHealing.On, m.mayBeRebalancing(snap)
	needsHealing := on && (m.needsHealing(snap) || m.hasForgottenFailures())
	switch {
	case !on:
		a.Healing.State = pb.SelfHealingStatus_STATE_OFF
	case snap.Healing:
		a.Healing.State, a.Healing.Detail = pb.SelfHealingStatus_STATE_HEALING, m.describeRebalance(snap.Epoch)
	case !needsHealing:
		a.Healing.State = pb.SelfHealingStatus_STATE_IDLE
	}
	if refusal := m.blockedJoin(snap); refusal != nil {
		a.Rebalance = *refusal // an unfinished rebalance takes precedence below
	}
	if local || !rebalancing && !needsHealing {
		return a
	}
	in := m.collectHealingInput(ctx, snap)
	var held *healing.Decision
	a.mayRejoin, held = assessRejoins(in)
	if rebalancing {
		a.Rebalance = healing.CheckRebalance(in, m.downBlockers(ctx, snap))
		isBehind := func(member ring.Member) bool { return in.Reports[member.ID].Epoch != snap.Epoch.Number }
		if a.Rebalance.State == pb.SelfHealingStatus_STATE_IDLE && !slices.ContainsFunc(snap.Members(), isBehind) {
			m.rebalanced.Store(snap)
		}
	}
	if on {
		a.Healing = m.explainHealing(ctx, snap, in, a.Rebalance)
	}
	if held != nil && a.Healing.State != pb.SelfHealingStatus_STATE_HEALING {
		// The returned node is the best repair for the dead members, so its obstacle is the one to remove.
		if a.Healing.State == pb.SelfHealingStatus_STATE_IDLE || len(held.Dead) > 0 && !snap.Epoch.Joint() {
			a.Healing = *held
		}
	}
	return a
}

// mayBeRebalancing reports whether some node may have data to stream or to hand off.
func (m *Manager) mayBeRebalancing(snap *metadata.Snapshot) bool {
	done := m.rebalanced.Load()
	return snap.Epoch.Number > 0 && (done == nil || done.Epoch.Number != snap.Epoch.Number ||
		!slices.Equal(done.DistinctQuorums(), snap.DistinctQuorums()) || len(m.returnedNodes(snap)) > 0)
}

// downBlockers returns the unreachable nodes that keep a rebalance from committing.
func (m *Manager) downBlockers(ctx context.Context, snap *metadata.Snapshot) map[ring.NodeID]planner.Remedy {
	e, quorums := snap.Epoch, snap.DistinctQuorums()
	if !e.Joint() || !m.hasDownMember(snap) {
		return nil
	}
	outage := planner.Outage{
		Epoch: e, Quorums: quorums, Down: make(map[ring.NodeID]bool), DeclaredDead: snap.DeclaredDead(e), Departed: snap.Departed,
		Waived: snap.WaivedQuorums(e),
	}
	for _, member := range snap.Members() {
		outage.Down[member.ID] = !m.opts.View.Alive(member.ID)
	}
	ctx, cancel := context.WithTimeout(ctx, time.Second) // a status request has already waited for the reports
	defer cancel()
	return outage.Remedies(m.opts.RangeStreamer.PollCommitBlockers(ctx, transfer.NewCompletionTracker(e, quorums)))
}

// explainHealing makes the decision that heal would make, and combines it with the state of the rebalance.
func (m *Manager) explainHealing(
	ctx context.Context, snap *metadata.Snapshot, in *healing.Input, rebalance healing.Decision,
) healing.Decision {
	d := healing.Decide(in)
	dead, idle := d.Dead, d.State == pb.SelfHealingStatus_STATE_IDLE
	recovering := snap.Epoch.Joint() && len(in.Voteless) > 0 // that rebalance needs no majority of the members
	switch {
	case rebalance.State == pb.SelfHealingStatus_STATE_BLOCKED && (idle || snap.Epoch.Joint()):
		d = rebalance
	case snap.Healing:
		return healing.Decision{State: pb.SelfHealingStatus_STATE_HEALING, Detail: m.describeRebalance(snap.Epoch)}
	case rebalance.State == pb.SelfHealingStatus_STATE_WAITING && (idle && len(in.Returned) > 0 || recovering):
		d = rebalance
	case len(d.Options) > 0:
		plan := m.lastPlan.Load()
		if plan == nil || plan.snap != snap || m.opts.View.MonotonicNow()-plan.at > planReuse {
			plan = m.planHealing(ctx, snap, in, d.Options)
		}
		if plan.refusal != nil {
			d = *plan.refusal
		} else {
			d = in.Proposing(m.describeRebalance(plan.joint))
		}
	}
	d.Dead = dead
	return d
}
