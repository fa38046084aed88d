package antientropy

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/backoff"
	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/limit/budget"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/protocol/register"
	"github.com/starling-db/starling/ring"
)

// RoundAssignment lists the partitions for which a node leads the watermark rounds at one epoch. A
// partition's first reachable owner leads its rounds.
type RoundAssignment struct {
	Epoch      uint64
	Partitions []RoundParticipants // the partitions, each with the nodes that take part in its rounds
}

// RoundPeer sends the requests of a watermark round to any node, including the local one. All
// methods return promptly once ctx is done.
type RoundPeer interface {
	// CloseTimestamp asks a node to reject new writes with timestamps up to lowWatermark. The
	// parameter at is the leader's current time; the node advances its clock to that time.
	CloseTimestamp(
		ctx context.Context, id ring.NodeID, epoch uint64, at, lowWatermark causal.HLC, parts []GroupPartition,
	) (*peerpb.AttestReply, error)
	// Confirm makes a node sync its data, and returns its process ID, which changes on every restart, and the
	// last time at which it may have lost a Paxos vote.
	Confirm(ctx context.Context, id ring.NodeID) (*peerpb.AttestReply, error)
	// SyncPair runs anti-entropy between a pair of owners. It returns the partitions in which an item
	// could not be repaired.
	SyncPair(ctx context.Context, pair OwnerPair) (unresolved []uint32, err error)
	// AdvanceWatermarks asks the owner update.Node to raise its low watermarks and tombstone GC thresholds
	// after a successful round.
	AdvanceWatermarks(ctx context.Context, epoch uint64, lowWatermark causal.HLC, update WatermarkUpdate) error
}

// RoundCluster is a round leader's view of its node and the cluster.
type RoundCluster interface {
	// Assignment returns the partitions that this node currently leads. It is empty during a
	// topology change.
	Assignment() RoundAssignment
	// ReadClock returns a new timestamp from the local clock.
	ReadClock(context.Context) (causal.HLC, error)
	NodeName(ring.NodeID) string
	// MayBeUp reports whether a node may be reachable. If a participant is down, the round fails
	// for that node's partitions, and the leader sends no requests for them.
	MayBeUp(ring.NodeID) bool
}

// RoundOptions configures a RoundLeader.
type RoundOptions struct {
	Peer    RoundPeer
	Cluster RoundCluster
	// Budget provides the repair window, the time of day in which rounds may start.
	Budget *budget.Budget
	// MaxWriteDuration is the longest that a write can be in flight. A round proposes a low
	// watermark that is at least this old.
	MaxWriteDuration time.Duration
	// MaxClockOffset is how far the clocks of two nodes may differ.
	MaxClockOffset time.Duration
	// Interval is the time between a partition's rounds, with 10% jitter. Zero disables rounds.
	Interval time.Duration
	Now      func() time.Time
	Rand     *rand.Rand // provides jitter; calls are serialized
	Logger   *slog.Logger
}

var errNodeDown = errors.New("the node is down")

// RoundLeader runs periodic watermark rounds, one at a time. Create it with NewRoundLeader and
// start it with Run.
type RoundLeader struct {
	opts RoundOptions
	// settlers follows the rounds that this node has led in settlersEpoch. Only Run uses them.
	settlers      map[GroupPartition]*register.Settler
	settlersEpoch uint64

	mu sync.Mutex
	// nextDue holds the time of the next round for each partition that this node leads.
	nextDue map[GroupPartition]time.Time
	// requestedRoundTime is the time last passed to ScheduleAllAt, which requests a watermark round
	// for every partition at that time. A round that starts earlier does not satisfy the request,
	// so its partitions become due again at requestedRoundTime.
	requestedRoundTime time.Time
	lastPeerUp         time.Time                       // see OnPeerUp
	failures           map[GroupPartition]RoundFailure // partitions whose last round failed
	stats              RoundStats
	// wake signals Run to check for due partitions. It has capacity 1.
	wake chan struct{}
}

// RoundFailure describes why a partition's watermark rounds are failing.
type RoundFailure struct {
	Count  int       // consecutive failures
	Reason string    // why the latest round failed
	Cause  WaitCause // classifies Reason
}

// RoundStats counts the watermark rounds that this node has led since startup. A round covers many
// partitions, and counts each of them as either advanced or failed.
type RoundStats struct{ Rounds, PartitionsAdvanced, PartitionsFailed uint64 }

// NewRoundLeader returns a RoundLeader that is idle until Run is called.
func NewRoundLeader(o RoundOptions) *RoundLeader {
	return &RoundLeader{
		opts: o, nextDue: make(map[GroupPartition]time.Time), failures: make(map[GroupPartition]RoundFailure),
		wake: make(chan struct{}, 1),
	}
}

// ShortenBackoff brings forward the next round of each partition whose rounds keep failing. Call it
// when the cause of the failures may be gone. It does not block.
func (r *RoundLeader) ShortenBackoff() {
	r.mu.Lock()
	next := r.opts.Now().Add(min(maxStartDelay, r.opts.Interval))
	for p, f := range r.failures {
		if f.Count > 1 && r.nextDue[p].After(next) {
			r.nextDue[p] = next
		}
	}
	r.mu.Unlock()
	workers.Notify(r.wake)
}

// OnPeerUp postpones the rounds that are about to start. It does not block.
//
// A round skips a partition that has hints, but only if they are older than MaxWriteDuration. Right
// after an outage, it would therefore fetch the newest items while hinted handoff is sending them.
func (r *RoundLeader) OnPeerUp() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastPeerUp = r.opts.Now()
}

// awaitsOlderHints reports whether OnPeerUp has postponed a round that is overdue. However often peers
// flap, the round waits no longer than after a failure. The caller must hold mu.
func (r *RoundLeader) awaitsOlderHints(now, dueAt time.Time) bool {
	wait := min(r.opts.MaxWriteDuration, retryDelay)
	return now.Sub(r.lastPeerUp) < wait && now.Sub(dueAt) < wait
}

// ScheduleAllAt requests a watermark round at the given time for every partition that this node
// leads. A round that is due earlier still runs, and is followed by another. ScheduleAllAt does not
// block.
func (r *RoundLeader) ScheduleAllAt(at time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.requestedRoundTime = at
	for p, next := range r.nextDue {
		if next.After(at) {
			r.nextDue[p] = at
		}
	}
}

// earlyRoundDelay is how far in the future ScheduleEarly schedules a round. Repeated calls for a
// partition therefore cause at most one round per earlyRoundDelay.
const earlyRoundDelay = 20 * time.Second

// ScheduleEarly schedules a round for a partition within earlyRoundDelay, if this node leads the
// partition. It does not block.
func (r *RoundLeader) ScheduleEarly(group, partition int) {
	r.scheduleWithin(GroupPartition{group, partition}, earlyRoundDelay)
}

// ScheduleUrgent is like ScheduleEarly with half the delay, for a partition that rejects writes until
// its watermarks advance.
func (r *RoundLeader) ScheduleUrgent(p GroupPartition) { r.scheduleWithin(p, earlyRoundDelay/2) }

func (r *RoundLeader) scheduleWithin(p GroupPartition, delay time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if due := r.opts.Now().Add(delay); r.nextDue[p].After(due) {
		r.nextDue[p] = due
	}
}

// Stats returns the cumulative counters.
func (r *RoundLeader) Stats() RoundStats {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stats
}

// Failures returns the partitions led by this node whose last round failed.
func (r *RoundLeader) Failures() map[GroupPartition]RoundFailure {
	r.mu.Lock()
	defer r.mu.Unlock()
	out := make(map[GroupPartition]RoundFailure, len(r.failures))
	for p, f := range r.failures {
		out[p] = f
	}
	return out
}

// Run leads rounds for partitions as they become due, until ctx is done.
func (r *RoundLeader) Run(ctx context.Context) {
	for r.opts.Interval > 0 && workers.SleepOrWake(ctx, pollInterval, r.wake) {
		if due := r.duePartitions(r.opts.Cluster.Assignment()); len(due.Partitions) > 0 &&
			r.opts.Budget.InRepairWindow() {
			r.runRound(ctx, due)
		}
	}
}

// duePartitions returns the assigned partitions whose next round is due, and discards the state of
// partitions that this node no longer leads.
func (r *RoundLeader) duePartitions(all RoundAssignment) RoundAssignment {
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	led := make(map[GroupPartition]bool, len(all.Partitions))
	firstDue := now.Add(time.Duration(r.opts.Rand.Float64() * float64(min(maxStartDelay, r.opts.Interval))))
	out := RoundAssignment{Epoch: all.Epoch}
	for _, s := range all.Partitions {
		led[s.GroupPartition] = true
		dueAt, known := r.nextDue[s.GroupPartition]
		if !known {
			dueAt = firstDue
			r.nextDue[s.GroupPartition] = firstDue
		}
		if !dueAt.After(now) && !r.awaitsOlderHints(now, dueAt) {
			out.Partitions = append(out.Partitions, s)
		}
	}
	for p := range r.nextDue {
		if !led[p] {
			delete(r.nextDue, p)
			delete(r.failures, p)
		}
	}
	return out
}

// runRound runs one watermark round to completion.
func (r *RoundLeader) runRound(ctx context.Context, assignment RoundAssignment) {
	start := r.opts.Now()
	round, err := r.synchronize(ctx, r.opts.Peer, assignment)
	if err != nil {
		retrylog.Warn(r.opts.Logger, "failed to start an anti-entropy watermark round", "error", err)
		return
	}
	r.settle(ctx, assignment.Epoch, round)
	updates := round.WatermarkUpdates()
	for _, update := range updates {
		if err := r.opts.Peer.AdvanceWatermarks(ctx, assignment.Epoch, round.LowWatermark, update); err != nil &&
			ctx.Err() == nil {
			// The round remains valid for the other owners. This owner keeps its older watermarks.
			retrylog.Warn(r.opts.Logger, "failed to advance the anti-entropy low watermarks on a partition owner",
				"node", r.opts.Cluster.NodeName(update.Node), "error", err)
		}
	}
	if ctx.Err() != nil {
		return
	}
	r.reschedule(assignment, start, round)
}

// settle derives the settled times from a round that has synchronized the owners.
func (r *RoundLeader) settle(ctx context.Context, epoch uint64, round *Round) {
	if r.settlers == nil || r.settlersEpoch != epoch {
		r.settlers, r.settlersEpoch = make(map[GroupPartition]*register.Settler), epoch
	}
	if now, err := r.opts.Cluster.ReadClock(ctx); err == nil { // otherwise a later round settles them
		round.Settle(causal.NewHLC(now.Millis()+r.opts.MaxClockOffset.Milliseconds()+1, 0), r.settlers)
	}
}

// synchronize closes a timestamp, syncs all pairs of owners and checks that no participant has restarted.
func (r *RoundLeader) synchronize(ctx context.Context, peer RoundPeer, assignment RoundAssignment) (*Round, error) {
	now, err := r.opts.Cluster.ReadClock(ctx)
	if err != nil {
		return nil, err
	}
	round := NewRound(causal.NewHLC(max(now.Millis()-r.opts.MaxWriteDuration.Milliseconds(), 0), 0),
		assignment.Partitions)
	coordinators := slices.DeleteFunc(round.Coordinators(), func(id ring.NodeID) bool {
		up := r.opts.Cluster.MayBeUp(id)
		if !up {
			round.OnTimestampClosed(id, r.opts.Cluster.NodeName(id), nil, errNodeDown)
		}
		return !up
	})
	requested := make(map[ring.NodeID][]GroupPartition, len(coordinators))
	coordinators = slices.DeleteFunc(coordinators, func(id ring.NodeID) bool {
		requested[id] = round.PartitionsToClose(id)
		return len(requested[id]) == 0
	})
	fanOut(coordinators, func(id ring.NodeID) func() {
		a, err := peer.CloseTimestamp(ctx, id, assignment.Epoch, now, round.LowWatermark, requested[id])
		return func() { round.OnTimestampClosed(id, r.opts.Cluster.NodeName(id), a, err) }
	})
	for _, pair := range round.PairsToSync() {
		unresolved, err := peer.SyncPair(ctx, pair)
		round.OnSynced(pair, unresolved, err)
	}
	fanOut(coordinators, func(id ring.NodeID) func() {
		reply, err := peer.Confirm(ctx, id)
		return func() { round.OnConfirmed(id, r.opts.Cluster.NodeName(id), reply, err) }
	})
	return round, nil
}

// fanOut invokes the given function once per node, with bounded concurrency. Each invocation
// returns a callback. When all invocations have returned, fanOut runs the callbacks one by one on
// the calling goroutine, so the callbacks need no locking.
func fanOut(ids []ring.NodeID, call func(ring.NodeID) func()) {
	callbacks := make([]func(), len(ids))
	var g errgroup.Group
	g.SetLimit(maxFanOut)
	for i, id := range ids {
		g.Go(func() error { callbacks[i] = call(id); return nil })
	}
	_ = g.Wait() // errors are reported through the callbacks
	for _, callback := range callbacks {
		callback()
	}
}

// maxFanOut is the maximum number of concurrent requests in fanOut.
const maxFanOut = 16

// reschedule records a round's results and sets each partition's next due time, with exponential
// backoff after failures.
func (r *RoundLeader) reschedule(assignment RoundAssignment, start time.Time, round *Round) {
	failed := round.Failures()
	causes := round.failureCauses()
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	interval := r.opts.Interval
	jitter := time.Duration(r.opts.Rand.Float64() * float64(interval) / 5)
	r.stats.Rounds++
	for _, s := range assignment.Partitions {
		reason, isFailed := failed[s.GroupPartition]
		if !isFailed {
			r.stats.PartitionsAdvanced++
			delete(r.failures, s.GroupPartition)
			r.nextDue[s.GroupPartition] = now.Add(interval - interval/10 + jitter)
			if start.Before(r.requestedRoundTime) && r.requestedRoundTime.Before(r.nextDue[s.GroupPartition]) {
				r.nextDue[s.GroupPartition] = r.requestedRoundTime
			}
			continue
		}
		r.stats.PartitionsFailed++
		count := r.failures[s.GroupPartition].Count + 1
		r.failures[s.GroupPartition] = RoundFailure{Count: count, Reason: reason, Cause: causes[s.GroupPartition]}
		retry := backoff.Policy{Min: retryDelay, Max: min(max(interval, retryDelay), retryDelay<<10)}
		r.nextDue[s.GroupPartition] = now.Add(retry.Delay(count - 1))
	}
	if len(failed) > 0 {
		retrylog.Info(r.opts.Logger, "anti-entropy watermark round failed for some partitions",
			"partitions", len(failed), "of", len(assignment.Partitions), "why", errors.New(firstFailureReason(failed)))
	}
}

// firstFailureReason returns the failure reason of the lowest-numbered group and partition.
func firstFailureReason(failed map[GroupPartition]string) string {
	var first GroupPartition
	reason := ""
	for p, w := range failed {
		if reason == "" || p.Group < first.Group || p.Group == first.Group && p.Partition < first.Partition {
			first, reason = p, w
		}
	}
	return reason
}
