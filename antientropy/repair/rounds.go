package repair

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/antientropy"
	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/ring"
)

// Rounds runs this node's side of watermark rounds. The node leads a partition's rounds if it is
// the partition's first reachable owner. It also takes part in rounds led by other nodes.
type Rounds struct {
	opts                *Options
	sessions            *Sessions                     // runs the anti-entropy sessions that a round needs
	leader              *antientropy.RoundLeader      // schedules and drives the rounds that this node leads
	noHintConfirmations noHintConfirmations           // members that reported having no old hints to deliver
	lastEpoch           atomic.Pointer[observedEpoch] // newest ring epoch, and when this node learned of it

	urgentPartitions sync.Map      // the set of GroupPartitions for sendUrgentRequests
	urgentWake       chan struct{} // signals additions to the set; has capacity 1
}

// NewRounds returns a Rounds that uses s to run anti-entropy sessions, and has the same options as
// s. It leads no rounds until Run is called.
func NewRounds(s *Sessions) *Rounds {
	o := s.opts
	r := &Rounds{opts: o, sessions: s, urgentWake: make(chan struct{}, 1)}
	r.ObserveEpoch()
	r.leader = antientropy.NewRoundLeader(antientropy.RoundOptions{
		Peer: roundPeer{rounds: r}, Cluster: r, MaxWriteDuration: r.maxWriteDuration(), Interval: o.Interval,
		MaxClockOffset: o.Clock.MaxOffset(), Budget: o.Budget, Now: o.Clock.WallTime, Rand: o.Rand, Logger: o.Logger,
	})
	return r
}

// Run leads watermark rounds as they become due, until ctx is done.
func (r *Rounds) Run(ctx context.Context) {
	var sender sync.WaitGroup
	sender.Go(func() { r.sendUrgentRequests(ctx) })
	r.leader.Run(ctx)
	sender.Wait()
}

// ShortenBackoff schedules an earlier retry for partitions whose watermark rounds keep failing. It
// does not block.
func (r *Rounds) ShortenBackoff() { r.leader.ShortenBackoff() }

// OnPeerUp briefly postpones rounds, which would compete with hinted handoff. It does not block.
func (r *Rounds) OnPeerUp() { r.leader.OnPeerUp() }

// Stats returns the cumulative counters of the rounds that this node led.
func (r *Rounds) Stats() antientropy.RoundStats { return r.leader.Stats() }

// Failures returns the partitions led by this node whose last round failed.
func (r *Rounds) Failures() map[antientropy.GroupPartition]antientropy.RoundFailure {
	return r.leader.Failures()
}

// ExpediteRounds schedules watermark rounds that will cover all writes made so far. A round's low
// watermark trails the clock by maxWriteDuration, so the rounds become due just after that delay.
func (r *Rounds) ExpediteRounds() {
	r.leader.ScheduleAllAt(r.opts.Clock.WallTime().Add(r.maxWriteDuration() + time.Second))
}

// ScheduleEarly schedules a watermark round for a partition soon, if this node leads the
// partition's rounds. It does not block.
func (r *Rounds) ScheduleEarly(group, partition int) { r.leader.ScheduleEarly(group, partition) }

// LedPartitions returns the partitions whose watermark rounds this node leads, in all replication
// groups. The leader is the first reachable owner. The result is empty during a topology change.
func (r *Rounds) LedPartitions() (out []antientropy.GroupPartition) {
	for _, participants := range r.Assignment().Partitions {
		out = append(out, participants.GroupPartition)
	}
	return out
}

// RunPartialRound synchronizes partitions without the silent nodes, and advances no watermark. It does nothing
// if rounds may not start now, or if it could not yet close a whole second after the given time.
func (r *Rounds) RunPartialRound(
	ctx context.Context, parts antientropy.RoundAssignment, silent []ring.NodeID, after causal.HLC,
) antientropy.PartialRound {
	closed := causal.NewHLC(max(r.opts.Clock.Peek().Millis()-r.maxWriteDuration().Milliseconds(), 0), 0)
	if r.opts.Interval == 0 || !r.opts.Budget.InRepairWindow() || closed.Boundary() <= after {
		return antientropy.PartialRound{}
	}
	peer := roundPeer{rounds: r}
	for _, id := range silent {
		peer.silent = append(peer.silent, id[:])
	}
	round, err := r.leader.RunPartialRound(ctx, peer, parts, silent)
	if err != nil {
		round.Failure = err.Error()
	}
	return round
}

// writeGracePeriod is how long a write can remain in flight after its request times out.
const writeGracePeriod = 5 * time.Second

// maxWriteDuration returns the longest time that a write can be in flight.
func (r *Rounds) maxWriteDuration() time.Duration { return r.opts.RequestTimeout + writeGracePeriod }

// NodeName returns a node's display name.
func (r *Rounds) NodeName(id ring.NodeID) string { return r.opts.Members.Name(id) }

// MayBeUp reports whether node id may be reachable, that is, it is not known to be down.
func (r *Rounds) MayBeUp(id ring.NodeID) bool {
	return id == r.opts.Self || r.opts.Members.MayRespond(id)
}

// ReadClock returns a new timestamp. The clock may not exceed an upper bound that is stored on disk
// (see causal.Clock), so ReadClock first raises that bound if necessary.
func (r *Rounds) ReadClock(ctx context.Context) (causal.HLC, error) {
	for {
		h, err := r.opts.Clock.Now()
		bound, ok := errors.AsType[*causal.BoundError](err)
		if !ok {
			return h, err
		}
		if err := r.opts.ClockBound.RaiseUpperBound(ctx, bound.Wanted); err != nil {
			return 0, err
		}
	}
}

// observedEpoch is the latest epoch and the time at which this process learned of it.
type observedEpoch struct {
	epoch      uint64
	observedAt causal.HLC
}

// ObserveEpoch records the current epoch and reports whether it is newer than the last one seen.
func (r *Rounds) ObserveEpoch() bool {
	current := &observedEpoch{r.opts.Peers.EpochNumber(), r.opts.Clock.Peek()}
	for {
		old := r.lastEpoch.Load()
		if old != nil && old.epoch >= current.epoch {
			return false
		}
		if r.lastEpoch.CompareAndSwap(old, current) {
			return true
		}
	}
}

// knewEpochBefore reports whether this node learned of epoch before h, the low watermark that a
// watermark round proposes. If not, the round is unsafe. Until the node learned of the epoch, it
// took part in writes that were routed with the previous ring. A round at the new epoch may not
// include the nodes that acknowledged those writes.
func (r *Rounds) knewEpochBefore(h causal.HLC, epoch uint64) bool {
	seen := r.lastEpoch.Load()
	if now := r.opts.Clock.Peek(); now < seen.observedAt {
		// A fast clock was corrected. The hybrid clock has passed all writes that this node took part in.
		r.lastEpoch.CompareAndSwap(seen, &observedEpoch{seen.epoch, now})
	}
	return epoch == 0 || seen.epoch == epoch && seen.observedAt < h
}

// Assignment returns the partitions whose watermark rounds this node leads, because it is their
// first reachable owner. It is empty during a restore, during and shortly after a topology change,
// and while the clock is unconfirmed.
func (r *Rounds) Assignment() antientropy.RoundAssignment {
	snap := r.opts.Metadata.Snapshot()
	if !snap.Bootstrapped() || snap.Epoch.Joint() || len(snap.RestoringBuckets()) > 0 || !r.opts.ClockConfirmed() {
		return antientropy.RoundAssignment{}
	}
	epoch := snap.Epoch
	if now := r.opts.Clock.Peek().Millis(); !r.knewEpochBefore(
		causal.NewHLC(now-r.maxWriteDuration().Milliseconds(), 0), epoch.Number,
	) {
		return antientropy.RoundAssignment{}
	}
	out := antientropy.RoundAssignment{Epoch: epoch.Number}
	up, holders := make(map[ring.NodeID]bool), snap.DataHolders()
	for _, m := range snap.Members() {
		up[m.ID] = m.ID == r.opts.Self || r.opts.Members.FullyHealthy(m.ID)
	}
	for _, group := range r.opts.Metadata.Snapshot().Groups() {
		for p := range epoch.Partitions() {
			owners := epoch.Owners(p, group)
			first := slices.IndexFunc(owners, func(id ring.NodeID) bool { return up[id] })
			if first < 0 || owners[first] != r.opts.Self {
				continue
			}
			part := antientropy.GroupPartition{Group: group, Partition: p}
			out.Partitions = append(out.Partitions, antientropy.RoundParticipants{
				GroupPartition: part, Owners: owners,
				Coordinators: r.noHintConfirmations.roundParticipants(epoch, part, holders),
			})
		}
	}
	return out
}
