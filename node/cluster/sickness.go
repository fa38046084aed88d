package cluster

import (
	"sync"
	"time"

	"github.com/starling-db/starling/internal/membership"
	"github.com/starling-db/starling/ring"
)

// A node that keeps crashing, or whose disk hangs, is never dead for long. Its peers keep the record of its
// failures, because its own disk may accept no write. If all nodes crash, they all lose their records, so a
// cause that they share marks none of them as sick.

const (
	// minFlappingFailures is the length of a series of failures from which a node is flapping.
	minFlappingFailures = 3
	// minRecoveryTime is the least time without a failure that ends a series. The delay of self-healing applies
	// if it is longer.
	minRecoveryTime = time.Minute
	// storageFailureMemory replaces that time between two storage failures, because a bad sector stays bad
	// while nothing reads it.
	storageFailureMemory = 24 * time.Hour
)

// Sickness describes the recent failures of a peer.
type Sickness struct {
	// Failures is the length of the current series of crashes and storage failures.
	Failures int
	// StorageFailed is true if the last of them was a storage failure.
	StorageFailed bool
	// DiskStalled is true if the disk has been stalled for long enough to be reported.
	DiskStalled bool
	// For is the time from the first failure of the series to the last, or the duration of the stall. It is
	// zero unless the peer is sick. It excludes the time up to another member's last failure, or the last node to
	// recover from a shared cause would seem to have been sick by itself.
	For time.Duration
}

// Flapping reports whether the peer keeps failing and restarting.
func (s Sickness) Flapping() bool { return s.Failures >= minFlappingFailures }

// IsSick reports whether the peer is flapping or stalled.
func (s Sickness) IsSick() bool { return s.Flapping() || s.DiskStalled }

// failureRecord is the history of one peer. Its times are readings of the monotonic clock.
type failureRecord struct {
	// process is the peer's latest process ID. Delayed pings can still carry the previous one.
	process, previousProcess uint64
	// isExitKnown is set once gossip has shown how that process ended.
	isExitKnown bool
	isDown      bool

	failureSeries
	// beforeExit is the series before gossip reported that exit.
	beforeExit failureSeries

	isStalled    bool
	stalledSince time.Duration

	// sharedUntil is the last time at which another member failed or had a long stall.
	sharedUntil time.Duration
}

type failureSeries struct {
	failures      int
	storageFailed bool
	first, last   time.Duration
}

func (r *failureSeries) addFailure(ofStorage bool, now, recovery time.Duration) {
	if ofStorage && r.storageFailed {
		recovery = max(recovery, storageFailureMemory)
	}
	if r.failures == 0 || now-r.last >= recovery {
		r.failures, r.first = 0, now
	}
	r.failures, r.storageFailed, r.last = r.failures+1, ofStorage, now
}

// onProcess handles a ping, which can overtake the gossip about the previous process's exit.
func (r *failureRecord) onProcess(process uint64, afterCleanShutdown bool, now, recovery time.Duration) {
	if process == r.process && r.isExitKnown && !r.isDown {
		// The process was only cut off, or the gossip was about its predecessor.
		r.failureSeries, r.isExitKnown = r.beforeExit, false
	}
	if process == 0 || process == r.process || process == r.previousProcess {
		return
	}
	if r.process != 0 && !r.isExitKnown && !afterCleanShutdown {
		r.addFailure(false, now, recovery)
	}
	r.process, r.previousProcess, r.isExitKnown, r.isStalled = process, r.process, false, false
}

func (r *failureRecord) onGossip(peer membership.Node, now, recovery time.Duration) {
	wasDown := r.isDown
	if r.isDown = peer.State != membership.Alive; !r.isDown || wasDown {
		return
	}
	r.isStalled = false
	if !r.isExitKnown {
		r.beforeExit = r.failureSeries
	}
	switch {
	case peer.Meta.GetStorageFailed():
		r.addFailure(true, now, recovery)
	case peer.State == membership.Left:
	case !peer.Meta.GetReady(): // the process may have crashed before its first ping
		r.addFailure(false, now, recovery)
	default:
		return // only a new process tells a crash from a network partition
	}
	r.isExitKnown = true
}

func (r *failureRecord) hasLongStall(now time.Duration) bool {
	return r.isStalled && now-r.stalledSince >= maxDiskStall
}

func (r *failureRecord) sickness(now, recovery time.Duration) (s Sickness) {
	if now-r.last < recovery {
		s.Failures, s.StorageFailed = r.failures, r.storageFailed
	}
	if s.Flapping() {
		s.For = max(r.last-max(r.first, r.sharedUntil), 0)
	}
	if r.hasLongStall(now) {
		s.DiskStalled, s.For = true, max(s.For, now-max(r.stalledSince, r.sharedUntil))
	}
	return s
}

// failureRecords holds a record for each peer in the gossip table.
type failureRecords struct {
	mu     sync.Mutex
	byPeer map[ring.NodeID]*failureRecord
}

// RecoveryTime returns how long a node must run without a failure to end a series.
func (v *View) RecoveryTime() time.Duration {
	return max(v.Snapshot().SelfHealing.Delay, minRecoveryTime)
}

// withFailureRecord calls f under a lock, and then notes any failure in the records of the other peers.
func (v *View) withFailureRecord(id ring.NodeID, f func(r *failureRecord, now time.Duration)) {
	v.failures.mu.Lock()
	defer v.failures.mu.Unlock()
	if v.failures.byPeer[id] == nil {
		v.failures.byPeer[id] = new(failureRecord)
	}
	r, now := v.failures.byPeer[id], v.monotonicNow()
	last := r.last
	if f(r, now); (r.last > last || r.hasLongStall(now)) && v.Snapshot().IsMember(id) {
		for _, other := range v.failures.byPeer {
			if other != r {
				other.sharedUntil = now
			}
		}
	}
}

// RecordProcess records the process ID in a peer's ping or reply.
func (v *View) RecordProcess(id ring.NodeID, process uint64, afterCleanShutdown bool) {
	v.withFailureRecord(id, func(r *failureRecord, now time.Duration) {
		r.onProcess(process, afterCleanShutdown, now, v.RecoveryTime())
	})
}

// RecordGossipedState records that a peer is alive, or how it went down.
func (v *View) RecordGossipedState(peer membership.Node) {
	v.withFailureRecord(peer.ID, func(r *failureRecord, now time.Duration) { r.onGossip(peer, now, v.RecoveryTime()) })
}

// RecordDiskStall records whether a peer reported a stalled disk in its reply to a ping.
func (v *View) RecordDiskStall(id ring.NodeID, stalled bool) {
	v.withFailureRecord(id, func(r *failureRecord, now time.Duration) {
		if !r.isStalled {
			r.stalledSince = now
		}
		r.isStalled = stalled
	})
}

func (v *View) isDiskStalled(id ring.NodeID) (stalled bool) {
	v.withFailureRecord(id, func(r *failureRecord, _ time.Duration) { stalled = r.isStalled })
	return stalled
}

// IsSick reports whether a peer is flapping, or its disk has been stalled for long.
func (v *View) IsSick(id ring.NodeID) (sick bool) {
	v.withFailureRecord(id, func(r *failureRecord, now time.Duration) { sick = r.sickness(now, v.RecoveryTime()).IsSick() })
	return sick
}

// SickPeers returns the peers that have recently failed or whose disks are stalled.
func (v *View) SickPeers() map[ring.NodeID]Sickness {
	sick := make(map[ring.NodeID]Sickness)
	v.failures.mu.Lock()
	defer v.failures.mu.Unlock()
	for id, r := range v.failures.byPeer {
		if _, known := v.Node(id); !known {
			delete(v.failures.byPeer, id)
		} else if s := r.sickness(v.monotonicNow(), v.RecoveryTime()); s != (Sickness{}) {
			sick[id] = s
		}
	}
	return sick
}
