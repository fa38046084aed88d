package backup

import (
	"slices"
	"time"

	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/ring"
)

// A watch cannot read changes from a member that this node cannot reach. It sees that member's
// writes only after the other members declare the member failed and archive their replicas of the
// writes. That is of no help if this node is in a minority, and never happens if the others can
// still reach the member. In both cases the watch would omit new writes for as long as the network
// partition lasts, so this node refuses to serve watches.

// checkNotPartitioned returns a NOT_READY error, which sends clients to another node, if a network
// partition may hide writes from this node.
func (a *Archiver) checkNotPartitioned(snap *metadata.Snapshot) error {
	var members []ring.NodeID
	for _, m := range snap.Epoch.Base.Members() {
		if !snap.Departed[m.ID].HandedOffOrDead {
			members = append(members, m.ID)
		}
	}
	now := a.opts.Now()
	a.mu.Lock()
	reachable := a.ledger.countReachable(members, a.opts.Members.Responsive, now)
	hidden, via, partial := a.ledger.findPartialPartition(a.peers.all(), a.opts.Members.Responsive, now)
	a.mu.Unlock()
	switch {
	case 2*reachable <= len(members):
		return rpcerr.NotReady("node %s can reach only %d of %d members, so its change feed could miss writes; "+
			"use another node", a.opts.Config.NodeName, reachable, len(members))
	case partial:
		return rpcerr.NotReady("node %s cannot reach node %s (which is reachable from node %s), so the change feed "+
			"could miss writes; use another node",
			a.opts.Config.NodeName, a.opts.Members.Name(hidden), a.opts.Members.Name(via))
	}
	return nil
}

// countReachable counts the members, this node included, that have responded within
// archiveFallbackDelay.
func (l *progressLedger) countReachable(members []ring.NodeID, alive func(ring.NodeID) bool, now time.Time) (n int) {
	for _, id := range members {
		if m := l.members[id]; m == nil || alive(id) || now.Sub(m.lastSeen) < archiveFallbackDelay {
			n++
		}
	}
	return n
}

// findPartialPartition looks for a member that this node cannot reach but a peer can. The result
// hidden is the member, which has not responded to this node for failureGracePeriod. The result via
// is the live peer, whose latest report does not treat the member as failed.
func (l *progressLedger) findPartialPartition(
	reports map[ring.NodeID]*peerpb.ArchiveReport, alive func(ring.NodeID) bool, now time.Time,
) (hidden, via ring.NodeID, found bool) {
	for _, s := range l.peerSightings(alive) {
		// If a member is really down, all nodes drop it from their log headers at about the same
		// time. The exception is a peer that started recently: it waits failureGracePeriod for the
		// member's first report, and lists the member meanwhile. Ignore such a peer.
		if s.at.Sub(l.members[s.reporter].firstReportAt) <= failureGracePeriod+archiveFallbackDelay {
			continue
		}
		m := l.members[s.node]
		since, stopped := l.stoppedWaitingAt(m)
		if stopped && !alive(s.node) && now.Sub(m.lastSeen) >= failureGracePeriod &&
			s.at.Sub(since) > archiveFallbackDelay {
			return s.node, s.reporter, true
		}
	}
	for process, e := range l.endedProcesses {
		m := l.members[e.node]
		if e.takeoverDone || m == nil || m.processID != process || alive(e.node) ||
			now.Sub(m.lastSeen) < failureGracePeriod {
			continue
		}
		same := func(p *peerpb.EndedProcess) bool { return p.GetProcess() == process }
		for id, peer := range l.members {
			r := reports[id]
			if r == nil || !alive(id) || slices.Contains(peer.takenOverProcesses, process) {
				continue
			}
			// A peer that has just started needs time to learn that the process has ended and to
			// archive its writes.
			if now.Sub(peer.firstReportAt) > archiveFallbackDelay && !slices.ContainsFunc(r.GetEnded(), same) {
				return e.node, id, true
			}
		}
	}
	return hidden, via, false
}

// stoppedWaitingAt returns when this node stopped waiting for a failed member's writes to be
// archived (see frontierWaitsFor). stopped is false if this node is still waiting.
func (l *progressLedger) stoppedWaitingAt(m *memberProgress) (at time.Time, stopped bool) {
	if e := l.endedProcesses[m.processID]; e != nil {
		return e.takeoverDoneAt, e.takeoverDone
	}
	return m.lastSeen.Add(failureGracePeriod), m.processID == 0
}

// peerSighting records that a peer's log header still lists a member that this node considers
// failed.
type peerSighting struct {
	node, reporter ring.NodeID // the seemingly failed member, and the peer that lists it
	at             time.Time   // end time of the peer's log object
}

// peerSightings returns the members that this node considers failed but that a live peer's latest
// log header still lists. A peer stops listing a member once the member has failed and its writes
// are archived. If the member restarts, the peer lists it again.
//
// A peer's header and its archiving progress arrive in the same report. This node therefore learns
// of a restarted member before it could wrongly count that member's new writes as archived.
func (l *progressLedger) peerSightings(alive func(ring.NodeID) bool) (out []peerSighting) {
	for via, peer := range l.members {
		if !alive(via) {
			continue
		}
		for _, listed := range peer.lastHeader.Members {
			if m := l.members[listed.Node]; m != nil && m.dead {
				out = append(out, peerSighting{listed.Node, via, peer.lastHeader.ArchivedUntil.Time()})
			}
		}
	}
	return out
}
