package backup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/storage"
)

const (
	// maxRetainedSegments limits how many finished log segments this node retains. A segment is
	// normally retained until all members have archived its period. If a peer dies before then,
	// this node uses the segment to find and archive the peer's writes. Without the segment, it
	// must scan the database for writes from that period.
	maxRetainedSegments = 20
	// firstSegmentTimeout limits how long the wait for the first segment's end delays the node's start, and
	// spoolDowntimeTimeout how long the scan for its changes does.
	firstSegmentTimeout  = 3 * time.Second
	spoolDowntimeTimeout = 3 * time.Second
	// firstSegmentPollInterval is how often a starting node tries to end its first segment.
	firstSegmentPollInterval = 20 * time.Millisecond
)

// processTakeover tracks archiving on behalf of another server process. That process ended, or is
// presumed dead, before it had archived all of its writes. This node therefore archives the writes
// that it received from the process as a replica.
type processTakeover struct {
	processID uint64 // ID of the ended process
	// from is the time up to which the process had archived its own writes.
	from causal.HLC
	// until is the time up to which segments must be uploaded before the process's writes count as
	// archived.
	until causal.HLC
}

// spoolPendingSegments writes the finished log segments to the spool (the on-disk upload queue). It
// also spools the writes that this node received from ended server processes (see processTakeover).
func (a *Archiver) spoolPendingSegments(ctx context.Context) error {
	segments := a.unspooledSegments()
	for _, segment := range segments {
		if err := a.writeSegment(ctx, segment); err != nil {
			return a.handleOverflow(err)
		}
	}
	if len(segments) > 0 {
		a.maybeReplaceDamagedFiles(ctx, segments[len(segments)-1])
	}
	return a.handleOverflow(a.takeOverEndedProcesses(ctx))
}

// SpoolDowntime ends and spools the first segment, which spans the node's downtime. A node calls it before
// it serves, if peers have confirmed its clock. It does not use the archive. After an error, the next tick
// does the work.
//
// A segment makes all the times inside it inexact if it holds a later change. The first segment must
// therefore end before the node stores anything new. It must also be spooled by then, or the first segment
// after a second crash would span the same downtime and hold the new changes.
func (a *Archiver) SpoolDowntime(ctx context.Context) error {
	release, err := workers.Acquire(ctx, a.tickSem)
	if err != nil {
		return err
	}
	defer release()
	if !a.started {
		// Backups may have been enabled during the downtime, which the node has only just learned.
		if err := a.followSetting(ctx, a.opts.Metadata.Snapshot()); err != nil || !a.started {
			return err
		}
	}
	if err := a.finishFirstSegment(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, spoolDowntimeTimeout)
	defer cancel()
	// Only a tick may begin an overflow, because it first frees what space it can. Only a tick may end one,
	// because the timeout would abandon a segment between its parts. Such a segment is inexact anyway.
	segments := a.unspooledSegments()
	for _, segment := range segments {
		if overflowed, err := a.replacesDiscardedSegments(segment); overflowed || err != nil {
			return err
		}
		if err := a.writeSegment(ctx, segment); err != nil {
			return err
		}
	}
	if len(segments) == 0 {
		return nil
	}
	return a.replaceDamagedFiles(ctx, segments[len(segments)-1], false) // a replacement also spans the downtime
}

// finishFirstSegment waits until the clock allows the first segment to end, and ends it. The segment cannot
// end before the timestamps that the store may already hold (see BackupChangeLog.Start).
func (a *Archiver) finishFirstSegment(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, firstSegmentTimeout)
	defer cancel()
	for {
		if err := a.opts.Store.BackupChangeLog().MaybeRotate(); err != nil {
			return err
		}
		// A segment that began in this second spans no time that a restore could have used.
		if len(a.unspooledSegments()) > 0 || a.spooledUntil >= a.opts.Clock.Peek().Boundary() {
			return nil
		}
		if !workers.Sleep(ctx, firstSegmentPollInterval) {
			return ctx.Err()
		}
	}
}

// handleOverflow returns err unchanged unless err means that the spool (the on-disk upload queue)
// or the disk is full. In that case, it discards all finished log segments, and extends the open
// segment back in time to cover their period. The extended segment will lack any data that this
// node has handed off or dropped meanwhile. handleOverflow therefore also persists the time of the
// overflow, which later flags the segment as incomplete and triggers a full backup and, if needed, a rescan.
func (a *Archiver) handleOverflow(err error) error {
	if !errors.As(err, new(*spool.FullError)) && !errors.As(err, new(*storage.DiskFullError)) &&
		!storage.IsOutOfSpace(err) && !errors.Is(err, errPartNotUploaded) {
		return err
	}
	err = errors.Join(err, a.opts.Store.BackupChangeLog().DiscardFinishedSegments(a.spooledUntil))
	return errors.Join(err, a.persistOverflowEnd(a.opts.Clock.Latest()))
}

// writeSegment writes a log segment to the spool (the on-disk upload queue). It includes the
// changes coordinated by this process and by the processes that this node has taken over. If the
// segment replaces segments that handleOverflow discarded, it is labeled with
// archive.OverflowProcessID.
func (a *Archiver) writeSegment(ctx context.Context, segment *storage.Segment) error {
	covered := a.takenOverProcesses()
	include := func(process uint64) bool {
		return process == a.opts.Store.ProcessID() || slices.Contains(covered, process)
	}
	lastWrite := causal.HLC(0)
	overflowed, err := a.replacesDiscardedSegments(segment)
	if err != nil {
		return err
	}
	if !segment.HasNoChangesBy(include) {
		process := a.opts.Store.ProcessID()
		if overflowed {
			process = archive.OverflowProcessID
			if err := a.persistOverflowEnd(segment.End); err != nil {
				return err
			}
		}
		hasChanges, err := a.spoolSegment(ctx, segment, process, include)
		if err != nil {
			return err
		}
		if hasChanges {
			lastWrite = segment.End
		}
	} else if !overflowed {
		a.recordEmptySegment(segment)
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if overflowed && a.opts.Store.BackupChangeLog().LatestRemoved() > a.spooledUntil {
		a.requestRescan(a.spooledUntil, segment.End)
	}
	a.spooledUntil = segment.End
	a.ledger.lastWrite = max(a.ledger.lastWrite, lastWrite)
	if overflowed {
		workers.Notify(a.fullBackupCh)
	}
	return nil
}

// spoolSegment writes a segment's changes to the spool, and reports whether there were any. include
// selects the changes by the ID of the server process that made them. process is the ID with which
// the spooled segment is labeled.
func (a *Archiver) spoolSegment(
	ctx context.Context, segment *storage.Segment, process uint64, include func(uint64) bool,
) (hasChanges bool, err error) {
	label := archive.Segment{From: segment.Start, End: segment.End, ProcessID: process}
	return a.spoolItems(ctx, label, label.IsOverflow() && a.canUploadInParts(), func(emit emitFunc) error {
		return segment.ForEachItem(ctx, include, emit)
	})
}

// emitFunc receives an item of a log segment.
type emitFunc = func(bucket uint64, key, state []byte) error

// spoolItems writes the items that forEachItem emits to the spool, and reports whether there were any. canSplit
// allows it to upload the segment in parts.
func (a *Archiver) spoolItems(
	ctx context.Context, label archive.Segment, canSplit bool, forEachItem func(emitFunc) error,
) (hasChanges bool, err error) {
	space := segmentSpace{archiver: a, allowance: a.newAllowance(), canSplit: canSplit}
	if err := space.allowance.take(1); err != nil {
		return false, err
	}
	_, err = a.spool.Write(label,
		func(add func(archive.Item) error, endPart func() error) error {
			return forEachItem(func(bucket uint64, key, state []byte) error {
				if err := space.take(ctx, int64(len(key)+len(state)), endPart); err != nil {
					return err
				}
				hasChanges = true
				return add(archive.Item{Bucket: bucket, Key: key, State: state})
			})
		})
	return hasChanges, err
}

// takenOverProcesses returns the ended processes whose writes this node archives.
func (a *Archiver) takenOverProcesses() (out []uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.takeovers {
		out = append(out, c.processID)
	}
	return out
}

// takeOverEndedProcesses spools the writes that this node received from ended processes. Writes in
// segments that are still retained (see maxRetainedSegments) remain restorable to the exact second.
func (a *Archiver) takeOverEndedProcesses(ctx context.Context) error {
	a.mu.Lock()
	for process, e := range a.ledger.endedProcesses { // this node must also archive their writes
		a.requestTakeover(process, e.archivedUntil)
	}
	var todo []processTakeover
	for process, from := range a.takeoverRequests {
		todo = append(todo, processTakeover{processID: process, from: from})
	}
	clear(a.takeoverRequests)
	a.mu.Unlock()
	for _, c := range todo {
		until, err := a.takeOverProcess(ctx, c)
		if err != nil {
			return err // a later tick requests the takeover again
		}
		c.until = until
		a.mu.Lock()
		a.recordTakeover(c)
		a.mu.Unlock()
	}
	return nil
}

// recordTakeover adds a takeover that has started. The caller holds mu.
func (a *Archiver) recordTakeover(c processTakeover) {
	a.takeovers = append(slices.DeleteFunc(a.takeovers, func(o processTakeover) bool {
		return o.processID == c.processID
	}), c)
	a.takeovers = a.takeovers[max(0, len(a.takeovers)-maxTakenOverProcesses):]
}

// requestTakeover queues a takeover of an ended server process: this node will archive the writes
// that it received from the process after the given time. It does nothing if the takeover has
// started. The caller holds mu.
func (a *Archiver) requestTakeover(process uint64, from causal.HLC) {
	if slices.ContainsFunc(a.takeovers, func(c processTakeover) bool { return c.processID == process }) {
		return
	}
	// Each of these times is progress that the process itself once reported or saved, so the latest holds.
	a.takeoverRequests[process] = max(from, a.takeoverRequests[process], a.ledger.reportedProgress(process))
}

// takeOverProcess spools the writes that this node received from an ended server process after
// c.from. It reads them from the finished log segments that this node still retains. Those segments
// may not reach back to c.from. In that case, the function also extends the open segment back to
// c.from to pick up the older writes. It returns the value for c.until.
func (a *Archiver) takeOverProcess(ctx context.Context, c processTakeover) (until causal.HLC, err error) {
	if isRescan(c.processID) {
		from := min(c.from, a.spooledUntil.Boundary()) // only an earlier start makes the open segment scan
		return a.opts.Store.BackupChangeLog().ExtendBackTo(from).Next(), nil
	}
	segments := a.opts.Store.BackupChangeLog().FinishedSegments()
	until = a.spooledUntil
	if c.from < a.spooledUntil && (len(segments) == 0 || segments[0].Start > c.from) {
		from := c.from
		if a.ranOnThisNode(c.processID) {
			from = causal.MaxHLC // the spool and this process's first segment already hold all that is on this disk
		}
		// The takeover is complete only when the extended segment is uploaded too. Finished segments may
		// precede it.
		until = a.opts.Store.BackupChangeLog().ExtendBackTo(from).Next()
	}
	for _, segment := range segments {
		// Skip a segment that needs a database scan, because the scan already includes the changes
		// of all processes.
		if segment.End <= c.from || segment.NeedsScan() {
			continue
		}
		if _, err := a.spoolSegment(ctx, segment, c.processID,
			func(process uint64) bool { return process == c.processID }); err != nil {
			return 0, err
		}
	}
	return until, nil
}

func (a *Archiver) ranOnThisNode(process uint64) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	e := a.ledger.endedProcesses[process]
	return e != nil && e.node == a.opts.Self
}

// releaseSegments closes the spooled segments that this node no longer needs in order to archive a
// failed peer's writes. Those are the segments that end at or before the archive frontier. It also
// closes the oldest spooled segments in excess of maxRetainedSegments.
func (a *Archiver) releaseSegments(frontier causal.HLC) (err error) {
	segments := a.opts.Store.BackupChangeLog().FinishedSegments()
	for i, segment := range segments {
		if segment.End <= a.spooledUntil && (segment.End <= frontier || len(segments)-i > maxRetainedSegments) {
			err = errors.Join(err, segment.Close())
		}
	}
	return err
}
