package antientropy

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// ErrNothingShared indicates that two nodes do not both own the data to be compared.
var ErrNothingShared = errors.New("antientropy: the two nodes own no partitions in common")

// Runner initiates anti-entropy sessions, on a schedule and on demand. Create it with New and start
// the schedule with Run.
type Runner struct {
	opts             Options
	numRebuildPasses atomic.Int32 // see BeginRebuildPass

	mu    sync.Mutex
	peers map[ring.NodeID]*peerSchedule // bounded by the cluster size
	// lastSynced records when each partition was last synced with each peer, whether on schedule or
	// on demand. Scheduled sessions skip recently synced partitions.
	lastSynced map[ring.NodeID]map[GroupPartition]time.Time
	stats      Stats
	// wake signals Run to check for due sessions. It has capacity 1.
	wake chan struct{}
}

// peerSchedule is the scheduling state for one peer.
type peerSchedule struct {
	// lastSuccess is when anti-entropy last succeeded for all data shared with the peer. Until
	// then, it is the time when the peer was added to the schedule.
	lastSuccess time.Time
	// nextDue is when the next session is due.
	nextDue time.Time
	wasFull bool  // the peer's disk was full at the last check
	lastErr error // nil if the last session succeeded
	// handoff is set from when either node comes up until the next scheduled session may start.
	handoff *handoffWait
}

// Stats holds cumulative counters since startup. Most are sums of the per-session results in
// pb.CompareResponse.
type Stats struct {
	Sessions, FailedSessions uint64 // anti-entropy sessions that this node initiated, and those that failed
	// These fields count the partitions compared, the partitions and Merkle leaves that differed,
	// and the local items compared.
	ComparedPartitions, DifferingPartitions, DifferingLeaves, ComparedItems uint64
	// These fields count the items fetched from peers, pushed to peers and rejected by either side,
	// and the bytes of item state transferred.
	FetchedItems, PushedItems, RejectedItems, TransferredBytes uint64
	CorrectedLeaves                                            uint64 // local Merkle leaf hashes corrected
	// These fields count the differing large leaves whose logs named the keys, and those that were read whole.
	LogProofs, LogFallbacks uint64
}

// New returns a Runner that schedules no sessions until Run is called.
func New(o Options) *Runner {
	return &Runner{
		opts: o, peers: make(map[ring.NodeID]*peerSchedule),
		lastSynced: make(map[ring.NodeID]map[GroupPartition]time.Time), wake: make(chan struct{}, 1),
	}
}

// ScheduleNow makes a session with a peer due immediately. Call it when the peer comes back up. It
// does not block. The session may first wait for hinted handoff.
func (r *Runner) ScheduleNow(id ring.NodeID) {
	r.mu.Lock()
	if p := r.peers[id]; p != nil {
		p.nextDue = time.Time{}
		if p.handoff == nil { // a peer that flaps must not extend the wait
			p.handoff = new(handoffWait)
		}
	}
	delete(r.lastSynced, id) // the peer may have missed writes to any partition
	r.mu.Unlock()
	workers.Notify(r.wake)
}

// Stats returns the cumulative counters of the sessions that this node initiated.
func (r *Runner) Stats() Stats {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.stats
}

// Run syncs with each peer periodically until ctx is done.
func (r *Runner) Run(ctx context.Context) {
	for r.opts.Interval > 0 && workers.SleepOrWake(ctx, pollInterval, r.wake) {
		for _, id := range r.postponeForHandoff(ctx, r.duePeers()) {
			if ctx.Err() != nil || !r.opts.Budget.InRepairWindow() {
				break
			}
			if err := r.runScheduled(ctx, id); err != nil && !errors.Is(err, errRepairWindowClosed) &&
				ctx.Err() == nil {
				retrylog.Warn(r.opts.Logger, "anti-entropy exchange with a peer failed",
					"peer", r.opts.Members.Name(id), "error", err)
			}
		}
	}
}

// runScheduled syncs the partitions that have not been synced with the peer recently.
func (r *Runner) runScheduled(ctx context.Context, id ring.NodeID) error {
	// Skip partitions that an unscheduled sync has covered since the previous scheduled session.
	// The interval has 5% jitter, so the session ran at least 95% (19/20) of an interval ago.
	// Looking back any further could count that session's own syncs as recent.
	since := r.opts.Now().Add(-r.opts.Interval * 19 / 20)
	plan := r.opts.Planner.Plan(id)
	for _, shared := range plan.Groups {
		unsynced := slices.DeleteFunc(r.partitionsUnsyncedSince(id, shared, since), func(p int) bool {
			return r.isLeftToRebuild(plan, shared.Group, p)
		})
		if len(unsynced) == 0 {
			continue
		}
		_, err := r.runSession(ctx, id, Scope{Group: shared.Group, Partitions: unsynced}, true)
		if errors.Is(err, errRepairWindowClosed) {
			// The time of day for background repair has ended. This is not a failure, so leave the
			// peer due; it is synced when the repair window next opens.
			return err
		}
		if err != nil {
			r.reschedule(id, err)
			return err
		}
	}
	r.reschedule(id, nil)
	return nil
}

// partitionsUnsyncedSince returns the group's partitions that have not been synced with the peer since the
// given time.
func (r *Runner) partitionsUnsyncedSince(id ring.NodeID, shared SharedReplicationGroup, since time.Time) (unsynced []int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, p := range shared.Partitions {
		if at, ok := r.lastSynced[id][GroupPartition{shared.Group, p}]; !ok || at.Before(since) {
			unsynced = append(unsynced, p)
		}
	}
	return unsynced
}

// markSynced records the sync time of every partition in scope, so that the next scheduled session
// can skip it. Partitions in the unresolved list are not recorded, because their replicas may still
// differ.
func (r *Runner) markSynced(id ring.NodeID, plan SyncPlan, scope Scope, start time.Time, unresolved []uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	isUnresolved := toSet(unresolved)
	if r.lastSynced[id] == nil {
		r.lastSynced[id] = make(map[GroupPartition]time.Time)
	}
	for _, shared := range plan.Groups {
		for _, p := range scope.selectPartitions(shared) {
			if !isUnresolved[p] {
				r.lastSynced[id][GroupPartition{shared.Group, p}] = start
			}
		}
	}
}

// duePeers returns the reachable peers whose session is due, most overdue first.
func (r *Runner) duePeers() []ring.NodeID {
	now := r.opts.Now()
	peers := r.opts.Planner.ScheduledPeers()
	up, full := make(map[ring.NodeID]bool, len(peers)), make(map[ring.NodeID]bool, len(peers))
	// Call FullyHealthy without holding mu, to avoid a deadlock: the Members implementation may be
	// calling ScheduleNow, which takes mu, at the same time.
	for _, id := range peers {
		up[id] = r.opts.Members.FullyHealthy(id)
		full[id] = r.opts.Members.IsDiskFull(id)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range peers {
		if r.peers[id] == nil {
			r.peers[id] = &peerSchedule{
				lastSuccess: now, nextDue: now.Add(r.jitter(min(maxStartDelay, r.opts.Interval))),
				handoff: new(handoffWait),
			}
		}
		p := r.peers[id]
		if p.wasFull && !full[id] { // send what the sessions have withheld, unless hints deliver it first
			p.nextDue, p.handoff = now, cmp.Or(p.handoff, new(handoffWait))
		}
		p.wasFull = full[id]
	}
	var due []ring.NodeID
	for id, p := range r.peers {
		switch isUp, isPeer := up[id]; {
		case !isPeer:
			delete(r.peers, id)
			delete(r.lastSynced, id)
		case isUp && !p.nextDue.After(now):
			due = append(due, id)
		}
	}
	slices.SortFunc(due, func(a, b ring.NodeID) int {
		if c := r.peers[a].nextDue.Compare(r.peers[b].nextDue); c != 0 {
			return c
		}
		return slices.Compare(a[:], b[:])
	})
	return due
}

// random returns a random 63-bit number. The caller must not hold mu.
func (r *Runner) random() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.opts.Rand.Uint64() >> 1
}

// jitter returns a random duration in [0, d). The caller must hold mu.
func (r *Runner) jitter(d time.Duration) time.Duration {
	return time.Duration(r.opts.Rand.Float64() * float64(d))
}

// Sync runs a session with a peer and, unless scope.DryRun is set, repairs both replicas. It blocks
// until the limit on concurrent sessions allows it to start. It returns ErrNothingShared if the
// nodes have nothing to compare, and otherwise any error from the peer or ctx.
func (r *Runner) Sync(ctx context.Context, id ring.NodeID, scope Scope) (*pb.CompareResponse, error) {
	return r.runSession(ctx, id, scope, false)
}

// runSession runs one anti-entropy session with peer id and records the result. If the scheduled
// flag is set, the session stops when the daily window for background repair closes.
func (r *Runner) runSession(
	ctx context.Context, id ring.NodeID, scope Scope, scheduled bool,
) (*pb.CompareResponse, error) {
	permit, err := r.opts.Budget.AcquireAntiEntropySlot(ctx)
	if err != nil {
		return nil, err
	}
	defer permit.Release()
	sess := &session{
		opts: &r.opts, concurrencySlot: permit, peer: id, plan: r.opts.Planner.Plan(id), scope: scope,
		orderSeed: r.random(), isScheduled: scheduled, pageItems: MaxHashesPerPage,
		CompareResponse: new(pb.CompareResponse),
	}
	sess.paceAsRebuild()
	start := r.opts.Now()
	if len(sess.plan.Groups) == 0 || scope.hasUnsharedPartition(sess.plan) {
		err = ErrNothingShared
	} else {
		err = sess.run(ctx)
	}
	if !scope.DryRun && scope.Bucket == 0 && err == nil {
		r.markSynced(id, sess.plan, scope, start, sess.Doubtful)
	}
	// Stopping at the end of the daily repair window is not a failure. The peer is not rescheduled,
	// so it is still due when the window next opens.
	windowClosed := errors.Is(err, errRepairWindowClosed)
	if scope.isFullRepair() && !windowClosed {
		r.reschedule(id, err)
	}
	r.recordStats(sess, err != nil && !windowClosed)
	if sess.Fetched+sess.Pushed+sess.Refused > 0 || sess.numCorrectedLeaves > 0 {
		r.opts.Logger.Info("anti-entropy found differences between replicas",
			"peer", r.opts.Members.Name(id), "fetched", sess.Fetched, "pushed", sess.Pushed, "refused", sess.Refused,
			"recounted", sess.numCorrectedLeaves, "leaves", sess.Leaves, "bytes", sess.Bytes)
	}
	return sess.CompareResponse, err
}

func (r *Runner) recordStats(sess *session, failed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	t := &r.stats
	t.Sessions++
	t.ComparedPartitions += sess.Partitions
	t.DifferingPartitions += sess.PartitionsDiffered
	t.DifferingLeaves += sess.Leaves
	t.ComparedItems += sess.Items
	t.FetchedItems += sess.Fetched
	t.PushedItems += sess.Pushed
	t.RejectedItems += sess.Refused
	t.TransferredBytes += sess.Bytes
	t.CorrectedLeaves += uint64(sess.numCorrectedLeaves)
	t.LogProofs += sess.numLogProofs
	t.LogFallbacks += sess.numLogFallbacks
	if failed {
		t.FailedSessions++
	}
}

// reschedule records the result of syncing all shared data with a peer, and sets the time of the
// next anti-entropy session with that peer.
func (r *Runner) reschedule(id ring.NodeID, err error) {
	now := r.opts.Now()
	r.mu.Lock()
	defer r.mu.Unlock()
	p := r.peers[id]
	if p == nil {
		return // an on-demand session with a peer that is not on the schedule
	}
	if p.lastErr = err; err != nil {
		p.nextDue = now.Add(retryDelay + r.jitter(retryDelay/2))
		return
	}
	p.lastSuccess = now
	p.nextDue = now.Add(r.opts.Interval - r.opts.Interval/20 + r.jitter(r.opts.Interval/10))
}

// OldestSyncTime finds the least recently synced peer and returns the time of the last successful
// session with it. For a peer that has never been synced, it uses the time when the peer was added
// to the schedule. It returns false if there are no peers.
func (r *Runner) OldestSyncTime() (time.Time, bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	oldest := r.opts.Now()
	for _, p := range r.peers {
		if p.lastSuccess.Before(oldest) {
			oldest = p.lastSuccess
		}
	}
	return oldest, len(r.peers) > 0
}
