package backup

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/metadata"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/ring"
)

// archiveProgress describes how far the cluster's writes have been archived.
type archiveProgress struct {
	latestRestorable causal.HLC  // the latest time to which the uploaded log can be restored
	slowestPeer      ring.NodeID // the peer that has archived the least, or zero if that is this node
	// lossWindow is the period of writes that would be lost if all nodes were lost now: the age of
	// latestRestorable, or 0 if nothing has been written since.
	lossWindow time.Duration
}

func (a *Archiver) archiveProgress(snap *metadata.Snapshot) archiveProgress {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := archiveProgress{latestRestorable: a.ledger.latestRestorable()}
	_, p.slowestPeer = a.ledger.frontier(snap.DataHolders())
	if a.ledger.newestWrite() > p.latestRestorable {
		p.lossWindow = boundaryAge(a.o.Clock, max(p.latestRestorable, snap.Archiving.LogStart))
	}
	return p
}

func (a *Archiver) latestRestorable() causal.HLC {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ledger.latestRestorable()
}

// advanceLastWrite advances this node's last write time to the segment boundary at. Reporting that
// time makes all members upload their logs up to that time, even if the cluster is idle.
func (a *Archiver) advanceLastWrite(at causal.HLC) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.lastWrite = max(a.ledger.lastWrite, at)
}

// checkArchivedOrPromptUpload reports whether the archive is complete up to the segment boundary
// at. If it is not, the function prompts all members to upload a log object, which an idle cluster
// does only once a minute. It does so by reporting a write in this node's latest segment. It does
// not block.
func (a *Archiver) checkArchivedOrPromptUpload(at causal.HLC) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.ledger.latestRestorable() >= at {
		return true
	}
	if a.started && a.spooledUntil >= at && a.ledger.lastWrite < at {
		a.ledger.lastWrite = a.spooledUntil
		a.uploadNow.Store(true)
		workers.Notify(a.reportCh)
	}
	return false
}

// metadataFrontierLoop advances the latest restorable time past each change of the cluster
// metadata, which includes each newly archived copy of the users and permissions. An idle cluster
// uploads only once a minute, so without this loop a restore to the latest time would lack the last
// changes to buckets and permissions.
func (a *Archiver) metadataFrontierLoop(ctx context.Context) {
	seen := a.o.State.Fingerprint()
	var pending causal.HLC // the boundary after the last change, until it is restorable
	for workers.Sleep(ctx, time.Second) {
		if fingerprint := a.o.State.Fingerprint(); fingerprint != seen {
			seen, pending = fingerprint, boundaryAfter(a.o.Clock.Peek().Millis())
		}
		if pending != 0 && (!a.o.State.Snapshot().Archiving.On || a.checkArchivedOrPromptUpload(pending)) {
			pending = 0
		}
	}
}

// reportedArchivedUntil returns the time up to which a node has reported its changes as archived.
func (a *Archiver) reportedArchivedUntil(id ring.NodeID) causal.HLC {
	a.mu.Lock()
	defer a.mu.Unlock()
	if id == a.o.Self {
		return a.ledger.archivedUntil
	}
	if m := a.ledger.members[id]; m != nil {
		return m.archivedUntil
	}
	return 0
}

// changeFeedFrontier returns the time up to which all writes are archived. It returns zero, which
// stops change feed checkpoints from advancing, while a peer waits for a member that this node
// considers failed: that member may have restarted out of this node's reach.
func (a *Archiver) changeFeedFrontier(snap *metadata.Snapshot) causal.HLC {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.ledger.peerSightings(a.o.Members.Responsive)) > 0 {
		return 0
	}
	h, _ := a.ledger.frontier(snap.DataHolders())
	return h
}
