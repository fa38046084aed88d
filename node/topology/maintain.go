package topology

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/transfer"
	"github.com/starling-db/starling/node/topology/consensus"
	"github.com/starling-db/starling/node/topology/healing"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// RingCheckInterval is the interval between periodic topology checks, such as whether a
	// rebalance can be committed.
	RingCheckInterval = time.Second
	// staggerTicksPerRank keeps members from all proposing the same ring change at once. A member's rank
	// is its zero-based index among the live members. It tries to commit a rebalance or add joining
	// nodes every 1+rank*staggerTicksPerRank ticks of RingCheckInterval: the first member on every tick,
	// the second on every 11th, and so on.
	staggerTicksPerRank = 10
	// reproposeAfterTicks handles a Paxos proposer that fails midway. If this node has accepted an
	// epoch that is still undecided after this many ticks of RingCheckInterval, the node proposes
	// that epoch itself.
	reproposeAfterTicks = 10
	// An automatic join starts once no new node has appeared for joinQuietPeriod, so that nodes
	// started together join in one rebalance. It is delayed by at most maxJoinDelay.
	joinQuietPeriod, maxJoinDelay = 5 * time.Second, 30 * time.Second
	// Measuring the disks involves every node. It is repeated after spaceCheckInterval while a
	// rebalance waits for space, and after refusedJoinDelay if an automatic join does not fit.
	spaceCheckInterval, refusedJoinDelay = 4 * time.Second, 30 * time.Second
)

// maintainRing runs for the duration of one epoch. It commits a rebalance once that is safe, adds
// auto-joining nodes, heals the ring, adds missing replicas, and finishes abandoned proposals. The first
// live member does most of this work. The other members also try, less often, in case the first is stuck.
// That is safe because Paxos resolves competing proposals.
func (m *Manager) maintainRing(ctx context.Context, e *ring.Epoch, quorums []ring.Quorums) {
	tracker := transfer.NewCompletionTracker(e, quorums)
	pendingTicks := 0
	for tick := 0; ctx.Err() == nil; tick++ {
		if pending := m.opts.EpochConsensus.UndecidedEpoch(ctx); pending == nil {
			pendingTicks = 0
		} else if pendingTicks++; pendingTicks >= reproposeAfterTicks {
			pendingTicks = 0
			// If the epoch commits a rebalance, this node does not check the conditions for the commit again.
			// The first proposer checked them, and this node may not have received the same progress reports.
			m.proposeEpoch(ctx, "previously accepted ring epoch", pending)
		}
		if rank := m.opts.View.RankAmongLiveMembers(e); rank >= 0 &&
			tick%(1+rank*staggerTicksPerRank) == rank*staggerTicksPerRank {
			if e.Joint() {
				m.tryCommitRebalance(ctx, e, tracker)
			} else {
				m.autoJoin(ctx, e)
				if rank < maxHealers {
					m.heal(ctx, e)
				}
				m.raiseReplicas(ctx, e)
			}
		}
		workers.Sleep(ctx, RingCheckInterval)
	}
}

// tryCommitRebalance proposes the epoch that completes the rebalance begun by epoch e. It does
// nothing while the rebalance is blocked, for example by unfinished range streaming or by a node
// that lacks the space for its new partitions.
func (m *Manager) tryCommitRebalance(ctx context.Context, e *ring.Epoch, tracker *transfer.CompletionTracker) {
	if blocked := m.opts.RangeStreamer.PollCommitBlockers(ctx, tracker); len(blocked) > 0 {
		m.abortIfStuck(ctx, e, blocked)
		return
	}
	if m.awaitsSpace(ctx, e, tracker.Facts()) {
		workers.Sleep(ctx, spaceCheckInterval)
		return
	}
	committed, err := e.Commit()
	if err != nil {
		retrylog.Log(m.opts.Logger, slog.LevelError, "failed to complete the rebalance", "epoch", e.Number, "error", err)
		return
	}
	m.proposeEpoch(ctx, "rebalance completion", committed)
}

// proposeEpoch tries to commit ring epoch e through Paxos. It logs a failure with the given
// description, unless a competing proposal won or ctx has ended.
func (m *Manager) proposeEpoch(ctx context.Context, description string, e *ring.Epoch) {
	_, err := m.opts.EpochConsensus.Propose(ctx, e)
	if err != nil && ctx.Err() == nil && !errors.Is(err, consensus.ErrProposalLost) {
		retrylog.Warn(m.opts.Logger, "failed to commit a new ring epoch", "what", description, "epoch", e.Number, "error", err)
	}
}

// autoJoin starts a rebalance that adds the auto-joining nodes. It skips nodes that were part of an
// aborted rebalance, and does nothing while an operator has staged changes.
func (m *Manager) autoJoin(ctx context.Context, e *ring.Epoch) {
	snap := m.opts.Metadata.Snapshot()
	if snap.Epoch != e || len(snap.StagedChanges) > 0 {
		return
	}
	m.opts.View.WakeJoinerProbes()
	view := m.PlannerView(snap, LivenessReports{})
	var joining []membership.Node
	for _, node := range m.opts.View.Nodes() {
		addedBefore := slices.ContainsFunc(snap.History,
			func(c metadata.EpochChange) bool { return slices.Contains(c.Added, node.ID) })
		if !node.Meta.GetAutoJoin() || addedBefore || !m.opts.View.Reachable(node.ID) || snap.IsMember(node.ID) ||
			view.IsMemberName(m.opts.View.Name(node.ID)) {
			continue
		}
		c, err := view.ValidateChange(&pb.RingChange{Kind: pb.RingChange_KIND_ADD, NodeId: node.ID[:]}, false)
		if err != nil {
			m.opts.Logger.Debug("a new node cannot join the ring automatically",
				"node", m.opts.View.Name(node.ID), "error", err)
			continue
		}
		view.StagedChanges = append(view.StagedChanges, c)
		joining = append(joining, node)
	}
	if !isJoinBatchReady(joining, m.opts.Clock.WallTime()) {
		return
	}
	if view.StagedChanges = m.withoutPlaintextJoins(ctx, snap, view.StagedChanges); len(view.StagedChanges) == 0 {
		return
	}
	joint, err := view.PlanRebalance()
	if err != nil {
		retrylog.Warn(m.opts.Logger, "failed to plan the automatic join of new nodes", "error", err)
		return
	}
	space := m.PlanSpace(ctx, joint)
	if err := space.Check(); err != nil {
		m.refusedJoin.Store(&refusedJoin{joint, healing.RefuseAutoJoin(view, joint, space)})
		retrylog.Warn(m.opts.Logger, "new nodes cannot join automatically; will retry", "error", err)
		workers.Sleep(ctx, refusedJoinDelay)
		return
	}
	if len(m.opts.Metadata.Snapshot().StagedChanges) > 0 {
		return // an operator staged a change while the disks were measured
	}
	for _, warning := range view.ReplicaWarnings(joint) {
		retrylog.Warn(m.opts.Logger, "the automatic join leaves a bucket with few replicas", "detail", warning)
	}
	m.proposeEpoch(ctx, "automatic rebalance that adds new nodes", joint)
}

// raiseReplicas starts a rebalance for the buckets that a join could not give their replicas, such as one
// that was created during the join. It does nothing while a member is down or changes are staged. An abort
// is final, because it leaves the buckets in their own groups, where their N counts as chosen.
func (m *Manager) raiseReplicas(ctx context.Context, e *ring.Epoch) {
	snap := m.opts.Metadata.Snapshot()
	lacksReplicas := func(b *metadata.Bucket) bool { return b.N < min(b.WantedN, len(e.Base.Members())) }
	isDown := func(member ring.Member) bool { return member.ID != m.opts.Self && !m.opts.View.Reachable(member.ID) }
	if snap.Epoch != e || len(snap.StagedChanges) > 0 || !slices.ContainsFunc(snap.Buckets(), lacksReplicas) ||
		slices.ContainsFunc(e.Base.Members(), isDown) || m.opts.Clock.WallTime().Before(m.nextRaise) {
		return
	}
	joint, err := m.PlannerView(snap, LivenessReports{}).PlanRebalance()
	if err != nil {
		return // the buckets' quorums or the ring's limit allow no more replicas
	}
	if err := m.PlanSpace(ctx, joint).Check(); err != nil {
		retrylog.Warn(m.opts.Logger, "buckets cannot get their replicas; will retry", "error", err)
		m.nextRaise = m.opts.Clock.WallTime().Add(refusedJoinDelay)
		return
	}
	if len(m.opts.Metadata.Snapshot().StagedChanges) == 0 {
		m.proposeEpoch(ctx, "automatic rebalance that adds replicas", joint)
	}
}

// refusedJoin is an automatic join whose data did not fit.
type refusedJoin struct {
	joint   *ring.Epoch
	refusal *healing.Decision
}

// blockedJoin returns the latest refusal of autoJoin if its nodes are still waiting, or nil.
func (m *Manager) blockedJoin(snap *metadata.Snapshot) *healing.Decision {
	isGone := func(id ring.NodeID) bool {
		peer, _ := m.opts.View.Node(id)
		return !m.opts.View.Alive(id) || !peer.Meta.GetAutoJoin()
	}
	j := m.refusedJoin.Load()
	if j == nil || j.joint.Number <= snap.Epoch.Number || slices.ContainsFunc(j.joint.Joining(), isGone) {
		return nil
	}
	return j.refusal
}

// isJoinBatchReady reports whether to add the joining nodes now rather than wait for more.
func isJoinBatchReady(joining []membership.Node, now time.Time) bool {
	if len(joining) == 0 {
		return false
	}
	bySince := func(a, b membership.Node) int { return a.StateSince.Compare(b.StateSince) }
	first, last := slices.MinFunc(joining, bySince), slices.MaxFunc(joining, bySince)
	return now.Sub(last.StateSince) >= joinQuietPeriod || now.Sub(first.StateSince) >= maxJoinDelay
}
