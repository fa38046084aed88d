package backup

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/storage"
)

// A spool file that is damaged before its upload is replaced by a segment that reaches from the start of the
// file to the present. The replacement holds the current state of every item that has changed since then, in
// the buckets that the file may have had. An item that has changed again has lost its earlier state, and the
// same item makes a restore report the times inside the replacement as inexact.
//
// The files after the damaged one are uploaded meanwhile, so that a full spool can drain. The node's archived
// time stays before the damaged file until the replacement is uploaded (see selectFiles).

const (
	problemNotReplaced = "failed to replace a corrupt spool file from the database"
	// replacementRetryDelay is the delay after a failed replacement, which may have scanned much of the database.
	replacementRetryDelay = 30 * time.Second
)

// maybeReplaceDamagedFiles calls replaceDamagedFiles unless the attempt would probably fail. It only records a
// failure, so that the node keeps archiving its new changes. The caller holds tickSem.
func (a *Archiver) maybeReplaceDamagedFiles(ctx context.Context, latest *storage.Segment) {
	// A part of the replacement can take half of the spool.
	if a.isStopping || time.Now().Before(a.nextReplacementAt) || a.spool.PendingBytes() > a.opts.Config.MaxSpoolBytes/2 {
		return
	}
	err := a.replaceDamagedFiles(ctx, latest, !a.hasUploadFailed())
	if err != nil {
		a.nextReplacementAt = time.Now().Add(replacementRetryDelay)
	}
	a.setProblem(problemNotReplaced, err)
}

// replaceDamagedFiles spools a replacement for the damaged files, if there are any, and then quarantines them. It
// reads the database snapshot of latest, the segment that has just been spooled. canSplit allows it to upload the
// replacement in parts. The caller holds tickSem.
func (a *Archiver) replaceDamagedFiles(ctx context.Context, latest *storage.Segment, canSplit bool) error {
	damaged := a.spool.DamagedFiles()
	if len(damaged) == 0 {
		return nil
	}
	label, buckets := a.labelReplacement(damaged, latest.End), bucketsIn(damaged)
	if a.wasAnyDropped(buckets, label.From) {
		// No database has the items of a dropped bucket, so the log has a gap, as it does after an overflow.
		label.ProcessID = archive.OverflowProcessID
	}
	if label.IsOverflow() {
		if err := a.persistOverflowEnd(label.End); err != nil {
			return err
		}
		workers.Notify(a.fullBackupCh)
	}
	_, err := a.spoolItems(ctx, label, canSplit, func(emit emitFunc) error {
		return latest.ForEachItemSince(ctx, label.From, func(bucket uint64, key, state []byte) error {
			if buckets != nil && !buckets[bucket] {
				return nil
			}
			return emit(bucket, key, state)
		})
	})
	if err != nil {
		return err
	}
	a.mu.Lock()
	// Other members now hold the items that this node has handed off. If an earlier process did that, they have
	// already taken it over.
	if a.opts.Store.BackupChangeLog().LatestRemoved() > label.From {
		a.requestRescan(label.From, label.End)
	}
	a.ledger.lastWrite = max(a.ledger.lastWrite, label.End)
	a.mu.Unlock()
	a.uploadNow.Store(true)
	a.opts.Log.Info("replaced corrupt spool files from the database; restores to this period may be inexact",
		"files", len(damaged), "from", archive.FormatBoundary(label.From), "until", archive.FormatBoundary(label.End))
	return a.spool.Quarantine(damaged)
}

// labelReplacement returns the description of the segment that replaces the damaged files and ends at the given time.
func (a *Archiver) labelReplacement(damaged []spool.File, end causal.HLC) archive.Segment {
	a.mu.Lock()
	defer a.mu.Unlock()
	label := archive.Segment{From: end, End: end, ProcessID: archive.ReplacementProcessID}
	for _, f := range damaged {
		from, wasOverflow := f.From, f.IsOverflow()
		if !f.HasFooter() {
			from, wasOverflow = a.ledger.archivedUntil, a.spoolOverflowEnd > a.ledger.archivedUntil
		}
		label.From = min(label.From, from)
		if wasOverflow {
			label.ProcessID = archive.OverflowProcessID
		}
	}
	return label
}

// bucketsIn returns the IDs of the buckets that have items in the files, or nil if that is unknown.
func bucketsIn(files []spool.File) map[uint64]bool {
	set := make(map[uint64]bool)
	for _, f := range files {
		ids, isKnown := f.Buckets()
		if !isKnown {
			return nil
		}
		for _, id := range ids {
			set[id] = true
		}
	}
	return set
}

// wasAnyDropped reports whether one of the buckets has been dropped. If buckets is nil, it reports whether any
// bucket may have been dropped after the given time.
func (a *Archiver) wasAnyDropped(buckets map[uint64]bool, since causal.HLC) bool {
	if buckets == nil {
		return a.opts.Metadata.LatestDrop() > since
	}
	return slices.ContainsFunc(slices.Collect(maps.Keys(buckets)), a.opts.Metadata.Snapshot().IsBucketDropped)
}
