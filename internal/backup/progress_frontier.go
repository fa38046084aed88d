package backup

import (
	"context"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/metadata"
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
	if a.ledger.lastClusterWrite() > p.latestRestorable {
		p.lossWindow = boundaryAge(a.opts.Clock, max(p.latestRestorable, snap.Archiving.LogStart))
	}
	return p
}

// latestRestorable returns the latest time to which the uploaded log can be restored.
func (a *Archiver) latestRestorable() causal.HLC {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.ledger.latestRestorable()
}

// advanceLastWrite raises the time of this node's last write, as reported to its peers, to at least
// the given segment boundary (the end of a second). Every member uploads its log up to the newest
// reported write, so that time soon becomes restorable even in an idle cluster.
func (a *Archiver) advanceLastWrite(at causal.HLC) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.ledger.lastWrite = max(a.ledger.lastWrite, at)
}

// isArchivedOrTriggerUpload reports, without blocking, whether the archive is complete up to the
// given segment boundary (the end of a second). If it is not, this node pretends to its peers that
// its latest spooled segment holds a write. That prompts all members to upload their logs, which an
// idle cluster would otherwise do only once a minute.
func (a *Archiver) isArchivedOrTriggerUpload(at causal.HLC) bool {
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

// uploadOnMetadataChangeLoop prompts a log upload after each change to the cluster metadata, so
// that the change soon becomes restorable. This also covers users and permissions, because
// archiving a new copy of them changes the metadata. An idle cluster uploads only once a minute, so
// without this loop a restore to the latest time would lack the last changes to buckets and
// permissions.
func (a *Archiver) uploadOnMetadataChangeLoop(ctx context.Context) {
	seen := a.opts.Metadata.Fingerprint()
	var pending causal.HLC // end of the second of the last change; 0 once that time is restorable
	for workers.Sleep(ctx, time.Second) {
		if fingerprint := a.opts.Metadata.Fingerprint(); fingerprint != seen {
			seen, pending = fingerprint, archive.BoundaryAfter(a.opts.Clock.Peek().Millis())
		}
		if pending != 0 && (!a.opts.Metadata.Snapshot().Archiving.Enabled || a.isArchivedOrTriggerUpload(pending)) {
			pending = 0
		}
	}
}

// reportedArchivedUntil returns the time up to which a node has reported its changes as archived.
func (a *Archiver) reportedArchivedUntil(id ring.NodeID) causal.HLC {
	a.mu.Lock()
	defer a.mu.Unlock()
	if id == a.opts.Self {
		return a.ledger.archivedUntil
	}
	if m := a.ledger.members[id]; m != nil {
		return m.archivedUntil
	}
	return 0
}
