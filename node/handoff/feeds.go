package handoff

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/hinted"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/ring"
	"github.com/starling-db/starling/storage"
)

// A change feed that begins with a scan misses an old write if half of the item's owners still await it, and the feed
// cannot start early enough to replay it. The write's delivery must then produce the event.
//
// Of the hints that are pending during the scan, the first to be delivered has a sibling for another owner, on a node
// that either reports it or is silent. Its holder therefore adds the item to the backup log again. The hints of a
// simple outage have no such sibling, and cause no events.

const (
	// minLateHintAge is the age from which a hint may belong to such a write. Feeds replay the last 90 seconds anyway,
	// which leaves room for the time that a write takes to store its hints, and for maxCensusAge.
	minLateHintAge = 30 * time.Second
	// maxCensusAge is how long a hintCensus is used.
	maxCensusAge = 5 * time.Second
)

// hintCensus describes the late hints of all nodes. It is immutable.
type hintCensus struct {
	expires time.Duration // by the monotonic clock
	targets []ring.NodeID
	silent  []ring.NodeID // the nodes that did not answer
}

// logIfScansMayHaveMissed must be called after the target has stored h, and before the hint is deleted.
func (s *Sender) logIfScansMayHaveMissed(ctx context.Context, target ring.NodeID, h hinted.Handoff) {
	snap := s.view.Snapshot()
	b, ok := snap.BucketByID(h.Hint.Key.Bucket)
	isLinearizable := !h.State.Ballot().IsZero() // a majority of the owners has acknowledged such a write
	if !ok || isLinearizable || !snap.Archiving.Enabled || s.clock.WallTime().Sub(h.Hint.CreatedAt.Time()) < minLateHintAge {
		return
	}
	census, partition := s.recentCensus(ctx), snap.Epoch.PartitionOf(ring.Token(h.Hint.Key.Token))
	isOther := func(id ring.NodeID) bool { return id != target }
	isOtherOwner := func(id ring.NodeID) bool { // any target may be a former owner
		return id != target && (snap.Epoch.IsOwner(partition, b.ReplicationGroup, id) || s.OwnersChanged(h.Hint))
	}
	if slices.ContainsFunc(census.silent, isOther) || slices.ContainsFunc(census.targets, isOtherOwner) {
		s.store.BackupChangeLog().RecordState(h.Hint.Key, h.State.WithoutWatermarks())
	}
}

// recentCensus takes a new census if the last one has expired. Concurrent callers wait for it, which takes at most
// peers.BroadcastTimeout.
func (s *Sender) recentCensus(ctx context.Context) hintCensus {
	census := <-s.census
	if s.view.MonotonicNow() >= census.expires {
		census = s.takeCensus(ctx)
	}
	s.census <- census
	return census
}

func (s *Sender) takeCensus(ctx context.Context) hintCensus {
	census := hintCensus{expires: s.view.MonotonicNow() + maxCensusAge}
	add := func(target storage.NodeID, age time.Duration) {
		if age >= minLateHintAge && !slices.Contains(census.targets, ring.NodeID(target)) {
			census.targets = append(census.targets, ring.NodeID(target))
		}
	}
	for _, h := range s.store.HintStore().Stats() {
		add(h.Target, s.clock.WallTime().Sub(h.OldestCreatedAt.Time()))
	}
	holders, answered := s.view.Snapshot().DataHolders(), map[ring.NodeID]bool{s.view.Self(): true}
	req := &peerpb.PeerRequest{Body: &peerpb.PeerRequest_ListHints{ListHints: &peerpb.ListHints{}}}
	s.peers.Multicast(ctx, s.view, holders, req, func(id ring.NodeID, reply *peerpb.PeerReply) {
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
