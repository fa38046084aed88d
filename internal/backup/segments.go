package backup

import (
	"context"
	"errors"
	"math"
	"slices"
	"syscall"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/spool"
	"github.com/starling-db/starling/internal/workers"
	"github.com/starling-db/starling/storage"
)

const (
	// maxRetainedSegments is how many segments newer than the archive frontier stay open, in case a
	// peer's process ends and this node must archive its writes. Older changes are found by their
	// timestamps instead.
	maxRetainedSegments = 20
)

// coverage tracks how this node archives the writes that it received from a server process that
// ended, or is presumed dead, before it had archived them itself.
type coverage struct {
	process uint64
	from    causal.HLC
	// until is the time up to which segments must be uploaded before the process's writes count as
	// archived.
	until causal.HLC
}

// spoolPending spools the finished segments, and the writes that this node received from ended
// processes.
func (a *Archiver) spoolPending(ctx context.Context) error {
	for _, segment := range a.unspooledSegments() {
		if err := a.writeSegment(ctx, segment); err != nil {
			return a.handleOverflow(err)
		}
	}
	if err := a.coverEndedProcesses(ctx); err != nil {
		return a.handleOverflow(err)
	}
	return nil
}

// handleOverflow discards all pending segments if err means that the spool or disk is full, and
// widens the open segment to span their period. The wide segment lacks data that this node handed
// off or dropped meanwhile, so handleOverflow also records that the segment must be marked as an
// overflow and followed by a full backup.
func (a *Archiver) handleOverflow(err error) error {
	if !errors.As(err, new(*spool.FullError)) && !errors.As(err, new(*storage.DiskFullError)) &&
		!errors.Is(err, syscall.ENOSPC) {
		return err
	}
	segments := a.o.Store.SegmentLog().Finished()
	a.o.Store.SegmentLog().Widen(a.spooledUntil)
	for _, segment := range segments {
		err = errors.Join(err, segment.Close())
	}
	return errors.Join(err, a.extendOverflow(a.o.Clock.Latest()))
}

// writeSegment spools a segment's changes by this process and by any ended processes whose writes
// this node archives. It labels a segment with archive.OverflowProcess if it replaces those
// discarded by handleOverflow.
func (a *Archiver) writeSegment(ctx context.Context, segment *storage.Segment) error {
	covered := a.coveredProcesses()
	include := func(process uint64) bool { return process == a.o.Store.Process() || slices.Contains(covered, process) }
	lastWrite := causal.HLC(0)
	overflowed, err := a.replacesDiscarded(segment)
	if err != nil {
		return err
	}
	if !segment.Unchanged(include) {
		process := a.o.Store.Process()
		if overflowed {
			process = archive.OverflowProcess
			if err := a.extendOverflow(segment.End); err != nil {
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
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.spooledUntil = segment.End
	a.ledger.lastWrite = max(a.ledger.lastWrite, lastWrite)
	if overflowed {
		workers.Notify(a.fullBackupCh)
	}
	return nil
}

// spoolSegment spools those changes of a segment that were made by the processes that include
// accepts, and records process as their origin. It reports whether there were any.
func (a *Archiver) spoolSegment(
	ctx context.Context, segment *storage.Segment, process uint64, include func(uint64) bool,
) (hasChanges bool, err error) {
	space := a.o.Store.Space()
	remaining := spoolAllowance(space, a.spool.PendingBytes())
	full := &storage.DiskFullError{Dir: a.o.Config.Dir, Free: space.Free, Reserve: space.Reserve}
	if remaining <= 0 {
		return false, full
	}
	_, err = a.spool.Write(archive.Segment{From: segment.From, End: segment.End, Process: process},
		func(add func(archive.Item) error) error {
			return segment.Items(ctx, include, func(bucket uint64, key, state []byte) error {
				if remaining -= int64(len(key) + len(state)); remaining < 0 {
					return full
				}
				hasChanges = true
				return add(archive.Item{Bucket: bucket, Key: key, State: state})
			})
		})
	return hasChanges, err
}

// spoolAllowance returns how many bytes the disk can spare for a segment. A node whose disk is full
// must still spool its last writes, or it would stop the archive frontier of the whole cluster. The
// waiting segments may then use an eighth of the disk reserve, but never its last quarter, which
// compactions need.
func spoolAllowance(space storage.SpaceStats, waiting int64) int64 {
	if !space.Full {
		return math.MaxInt64
	}
	return min(int64(space.Reserve/8)-waiting, int64(space.Free)-int64(space.Reserve/4))
}

// coveredProcesses returns the ended processes whose writes this node archives.
func (a *Archiver) coveredProcesses() (out []uint64) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, c := range a.covers {
		out = append(out, c.process)
	}
	return out
}

// coverEndedProcesses spools the writes that this node received from ended processes. It keeps the
// one-second granularity for segments that are still retained.
func (a *Archiver) coverEndedProcesses(ctx context.Context) error {
	a.mu.Lock()
	for process, e := range a.ledger.ended { // this node must also archive their writes
		a.requestCover(process, e.archived)
	}
	var todo []coverage
	for process, from := range a.coverRequests {
		todo = append(todo, coverage{process, from, a.spooledUntil})
	}
	clear(a.coverRequests)
	a.mu.Unlock()
	for _, c := range todo {
		widened, err := a.coverProcess(ctx, c)
		if err != nil {
			return err // the request will be repeated
		}
		if widened {
			c.until = c.until.Next() // also wait for the open segment
		}
		a.mu.Lock()
		a.covers = append(slices.DeleteFunc(a.covers, func(o coverage) bool { return o.process == c.process }), c)
		a.covers = a.covers[max(0, len(a.covers)-maxCoveredProcesses):]
		a.mu.Unlock()
	}
	return nil
}

// requestCover requests that this node archive the writes that it received from an ended process
// after from, unless it already does. The caller holds mu.
func (a *Archiver) requestCover(process uint64, from causal.HLC) {
	if slices.ContainsFunc(a.covers, func(c coverage) bool { return c.process == process && c.from <= from }) {
		return
	}
	if current, ok := a.coverRequests[process]; !ok || from < current {
		a.coverRequests[process] = from
	}
}

// coverProcess spools the writes of one process from the retained segments. If those do not reach
// back far enough, it widens the open segment to include the older writes and returns true.
func (a *Archiver) coverProcess(ctx context.Context, c coverage) (widened bool, err error) {
	segments := a.o.Store.SegmentLog().Finished()
	if widened = c.from < a.spooledUntil && (len(segments) == 0 || segments[0].From > c.from); widened {
		a.o.Store.SegmentLog().Widen(c.from)
	}
	for _, segment := range segments {
		// A widened segment already includes the changes of all processes.
		if segment.End <= c.from || segment.NeedsScan() {
			continue
		}
		if _, err := a.spoolSegment(ctx, segment, c.process,
			func(process uint64) bool { return process == c.process }); err != nil {
			return widened, err
		}
	}
	return widened, nil
}

// releaseSegments closes the spooled segments that the archive frontier has passed or that exceed
// maxRetainedSegments.
func (a *Archiver) releaseSegments(frontier causal.HLC) (err error) {
	segments := a.o.Store.SegmentLog().Finished()
	for i, segment := range segments {
		if segment.End <= a.spooledUntil && (segment.End <= frontier || len(segments)-i > maxRetainedSegments) {
			err = errors.Join(err, segment.Close())
		}
	}
	return err
}
