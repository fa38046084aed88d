package handoff

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/node/cluster"
	"github.com/starling-db/starling/node/peers"
	"github.com/starling-db/starling/node/replica"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A change feed that begins with a scan misses an old write if half of the item's owners still await it, and the feed
// cannot start early enough to replay it. The write's delivery must then produce the event.
//
// Of the hints that are pending during the scan, the first to be delivered has a sibling for another owner, on a node
// that either reports it or is silent. Its holder therefore adds the item to the backup log again. The hints of a
// simple outage have no such sibling, and cause no events.
//
// If a hint is lost, a repair delivers the write, and adds the item to the log. Anti-entropy also delivers writes after
// a simple outage, so it treats a repair like a handoff if the target has awaited hints ever since the write. Such a
// target shows up in every census, as it would with the lost hint.

const (
	// minLateHintAge is the age from which a hint may belong to such a write. Feeds replay the last 90 seconds anyway,
	// which leaves room for maxHintDelay and maxCensusAge.
	minLateHintAge = 30 * time.Second
	// maxHintDelay is the time that a write may take to store its hints.
	maxHintDelay = 30 * time.Second
	// maxCensusAge is how long a hintCensus is used.
	maxCensusAge = 5 * time.Second
)

// LateWriteLog adds a write to the backup log again if it reaches an owner after the scan of a change feed may have
// missed it.
type LateWriteLog struct {
	view   *cluster.View
	peers  *peers.Peers
	store  *storage.Store
	clock  *causal.Clock
	census chan hintCensus // holds the latest one, and serves as its lock
}

// NewLateWriteLog returns a LateWriteLog.
func NewLateWriteLog(view *cluster.View, p *peers.Peers, store *storage.Store, clock *causal.Clock) *LateWriteLog {
	l := &LateWriteLog{view: view, peers: p, store: store, clock: clock, census: make(chan hintCensus, 1)}
	l.census <- hintCensus{}
	return l
}

// hintCensus describes the late hints of all nodes. It is immutable.
type hintCensus struct {
	expires      time.Duration             // by the monotonic clock
	waitingSince map[ring.NodeID]time.Time // the creation of each target's oldest hint
	silent       []ring.NodeID             // the nodes that did not answer
}

// othersMayWait reports whether an owner other than target may await a late hint.
func (c hintCensus) othersMayWait(target ring.NodeID, isOwner func(ring.NodeID) bool) bool {
	for id := range c.waitingSince {
		if id != target && isOwner(id) {
			return true
		}
	}
	return slices.ContainsFunc(c.silent, func(id ring.NodeID) bool { return id != target })
}

// logHandoff must be called after the target has stored h, and before the hint is deleted.
func (l *LateWriteLog) logHandoff(ctx context.Context, target ring.NodeID, h hinted.Handoff, ownersChanged bool) {
	snap := l.view.Snapshot()
	b, ok := snap.BucketByID(h.Hint.Key.Bucket)
	isLinearizable := !h.State.Ballot().IsZero() // a majority of the owners has acknowledged such a write
	if !ok || isLinearizable || !snap.Archiving.Enabled || l.clock.WallTime().Sub(h.Hint.CreatedAt.Time()) < minLateHintAge {
		return
	}
	partition := snap.Epoch.PartitionOf(ring.Token(h.Hint.Key.Token))
	isOwner := func(id ring.NodeID) bool { // any target may be a former owner
		return ownersChanged || snap.Epoch.IsOwner(partition, b.ReplicationGroup, id)
	}
	if l.recentCensus(ctx).othersMayWait(target, isOwner) {
		l.store.BackupChangeLog().RecordState(h.Hint.Key, h.State.WithoutWatermarks())
	}
}

// LogRepair implements antientropy.RepairLog.
func (l *LateWriteLog) LogRepair(ctx context.Context, target ring.NodeID, m *storage.MergeRequest) {
	snap := l.view.Snapshot()
	if !replica.IsLateRepair(snap, l.clock, m) {
		return
	}
	census, partition := l.recentCensus(ctx), snap.Epoch.PartitionOf(ring.Token(m.Key.Token))
	isOwner := func(id ring.NodeID) bool { return snap.Epoch.IsOwner(partition, m.Group, id) }
	since, isWaiting := census.waitingSince[target]
	if !isWaiting || since.Sub(m.OldestRepaired.Time()) > maxHintDelay || census.othersMayWait(target, isOwner) {
		replica.LogAgain(l.store, m.Key, m.State)
	}
}

// recentCensus takes a new census if the last one has expired. Concurrent callers wait for it, which takes at most
// peers.BroadcastTimeout.
func (l *LateWriteLog) recentCensus(ctx context.Context) hintCensus {
	census := <-l.census
	if l.view.MonotonicNow() >= census.expires {
		census = l.takeCensus(ctx)
	}
	l.census <- census
	return census
}

func (l *LateWriteLog) takeCensus(ctx context.Context) hintCensus {
	census := hintCensus{expires: l.view.MonotonicNow() + maxCensusAge, waitingSince: make(map[ring.NodeID]time.Time)}
	add := func(target storage.NodeID, age time.Duration) {
		created := l.clock.WallTime().Add(-age)
		if since, ok := census.waitingSince[ring.NodeID(target)]; age >= minLateHintAge && (!ok || created.Before(since)) {
			census.waitingSince[ring.NodeID(target)] = created
		}
	}
	for _, h := range l.store.HintStore().Stats() {
		if h.OldestCreatedAt != 0 { // the last hint may have been delivered while Stats ran
			add(h.Target, l.clock.WallTime().Sub(h.OldestCreatedAt.Time()))
		}
	}
	holders, answered := l.view.Snapshot().DataHolders(), map[ring.NodeID]bool{l.view.Self(): true}
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{}}}
	l.peers.Multicast(ctx, l.view, holders, req, func(id ring.NodeID, reply *peerpb.PeerReply) {
		answered[id] = true
		for _, h := range reply.GetListHints().GetHints() {
			var target storage.NodeID
			copy(target[:], h.GetTargetId())
			add(target, time.Duration(h.GetOldestMs())*time.Millisecond)
		}
	})
	census.silent = slices.DeleteFunc(slices.Clone(holders), func(id ring.NodeID) bool { return answered[id] })
	return census
}
