package cluster

import (
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// peerReadiness tracks whether peers serve data requests. Peers report this in ping replies and
// through gossip, which can be delayed and reordered.
type peerReadiness struct {
	reports  sync.Map      // ring.NodeID -> *readinessReport
	verifyCh chan struct{} // wakes VerifyReadinessLoop to ping a peer; capacity 1
}

// readinessReport is the last known readiness of a peer. It is immutable.
type readinessReport struct {
	ready bool
	// needsVerify is set if the peer was ready but gossip has since reported it not ready. Gossip
	// may be stale, so a ping must confirm that.
	needsVerify bool
	// reportedAt is the time of the report, and notReadySince is when the peer first reported not
	// ready. Both are readings of Options.MonotonicNow.
	reportedAt, notReadySince time.Duration
}

// record stores a peer's readiness as of time at, unless a later report exists.
func (r *peerReadiness) record(id ring.NodeID, ready bool, at time.Duration) {
	for {
		next := &readinessReport{ready: ready, reportedAt: at, notReadySince: at}
		last, known := r.reports.LoadOrStore(id, next)
		if !known {
			return
		}
		prev := last.(*readinessReport)
		if at < prev.reportedAt {
			return
		}
		if !ready && !prev.ready {
			next.notReadySince = prev.notReadySince
		}
		if r.reports.CompareAndSwap(id, prev, next) {
			return
		}
	}
}

// recordGossip stores readiness learned through gossip. A change from ready to not ready is not
// applied directly; it flags the peer for verification.
func (r *peerReadiness) recordGossip(id ring.NodeID, ready bool, at time.Duration) {
	if last, known := r.reports.Load(id); known && !ready && last.(*readinessReport).ready {
		flagged := *last.(*readinessReport)
		flagged.needsVerify = true
		if r.reports.CompareAndSwap(id, last, &flagged) {
			workers.Notify(r.verifyCh)
		}
		return // if the swap failed, a newer report has arrived
	}
	r.record(id, ready, at)
}

// probeUnverified calls probe for each peer whose report has needsVerify set. probe must ping the peer and
// record the readiness in its reply. A peer that gives no usable reply is marked not ready, as
// gossip reported.
func (r *peerReadiness) probeUnverified(probe func(ring.NodeID), now func() time.Duration) {
	r.reports.Range(func(id, last any) bool {
		if !last.(*readinessReport).needsVerify {
			return true
		}
		probe(id.(ring.NodeID))
		if last, _ := r.reports.Load(id); last.(*readinessReport).needsVerify {
			r.record(id.(ring.NodeID), false, now())
		}
		return true
	})
}

// notReadySince reports whether a peer last reported not ready, and since when.
func (r *peerReadiness) notReadySince(id ring.NodeID) (since time.Duration, unready bool) {
	last, known := r.reports.Load(id)
	if !known {
		return 0, false
	}
	s := last.(*readinessReport)
	return s.notReadySince, !s.ready
}

// UnreadyPeers returns the live peers that report not ready.
func (v *View) UnreadyPeers() (ids []ring.NodeID) {
	for id := range v.LivePeers() {
		if _, unready := v.peerReadiness.notReadySince(id); unready {
			ids = append(ids, id)
		}
	}
	return ids
}

// NotReadySince reports whether a peer last reported not ready, and since when on the monotonic
// clock.
func (v *View) NotReadySince(id ring.NodeID) (since time.Duration, unready bool) {
	return v.peerReadiness.notReadySince(id)
}

// RecordReadiness records the readiness in the reply to a ping that was sent at sentAt.
func (v *View) RecordReadiness(id ring.NodeID, ready bool, sentAt time.Duration) {
	v.peerReadiness.record(id, ready, sentAt)
}

// RecordGossipedReadiness records the readiness that a peer published through gossip.
func (v *View) RecordGossipedReadiness(id ring.NodeID, ready bool) {
	v.peerReadiness.recordGossip(id, ready, v.monotonicNow())
}
