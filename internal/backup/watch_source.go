package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/backup/store"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

const (
	// pollTimeout is the deadline of one ReadChanges request.
	pollTimeout = 2 * time.Second
	// maxUnreservedItemBytes is the largest item that a watch fetches without reserving memory.
	maxUnreservedItemBytes = 1 << 20
	// maxUnreportedBytes is how much a read of the archive skips between calls to Watch.OnSkip.
	maxUnreportedBytes = 4 << 20
	// archiveFallbackDelay is how long a member must be silent before its changes are read from the
	// archive.
	archiveFallbackDelay = 5 * time.Second
	// maxSourceFailureDuration is how long a watch keeps retrying when it cannot read a node's
	// changes. After this long without progress, the watch fails.
	maxSourceFailureDuration = 30 * time.Second
)

// watchSource is the read position and health of one node in a change feed.
type watchSource struct {
	emittedUntil causal.HLC            // the checkpoint that this node permits
	nextPosition *peerpb.SpoolPosition // the next position to read in the node's spool
	// spoolReadFrom is the time after which the watch began to read the spool.
	spoolReadFrom causal.HLC
	// spoolHasGap is set if the node deleted log segments from its disk before the watch read them.
	spoolHasGap bool
	// unresponsiveSince is when the node stopped responding, or zero if it answered the last
	// request.
	unresponsiveSince time.Time
	// archivedAtLastRead avoids rereading the archive for an unresponsive node that has archived
	// nothing new. It holds the node's reported archiving progress as of the watch's last archive
	// read. It is reset to nil when the node responds.
	archivedAtLastRead *causal.HLC
	// readAfterDeparture is set if the node had departed before the last archive read.
	readAfterDeparture bool
	// drained is set when the node has departed and all of its changes have been read.
	drained bool
	// failingSince is the time of the first failed read since the last progress, or zero.
	failingSince time.Time
}

// recordFailure records a failed read and reports whether the source has been failing for
// maxSourceFailureDuration.
func (s *watchSource) recordFailure(now time.Time) (stalled bool) {
	if s.failingSince.IsZero() {
		s.failingSince = now
	}
	return now.Sub(s.failingSince) >= maxSourceFailureDuration
}

// emitError wraps an error from the Consumer, to distinguish it from a read error.
type emitError struct{ error }

// emitNodeChanges emits the new changes of one node. The member flag is false if the node has left
// the cluster. The result is true if all of the node's changes up to the archive frontier have been
// emitted.
func (w *Watch) emitNodeChanges(
	ctx context.Context, id ring.NodeID, s *watchSource, member bool,
) (complete bool, err error) {
	responded := member && (id == w.feed.opts.Self || w.feed.opts.Members.Responsive(id))
	if responded {
		err := w.readSpool(ctx, id, s)
		if emitErr, ok := errors.AsType[emitError](err); ok {
			return false, emitErr.error
		}
		if errors.Is(err, context.DeadlineExceeded) {
			if s.recordFailure(w.feed.opts.Now()) {
				return false, w.timeoutError(id)
			}
			return false, nil // the node is alive but busy; reading the archive would add load
		}
		responded = err == nil
	}
	now := w.feed.opts.Now()
	reported := w.feed.archiver.reportedArchivedUntil(id)
	reported = max(reported, w.absences.rewind(id, w.frontier)) // a peer may have had a later report
	// A node that returns can bring writes that another absent node coordinated and archived.
	lateChangesDue := w.absences.anyEndsBetween(s.emittedUntil, w.frontier)
	switch {
	case responded:
		if s.unresponsiveSince, s.archivedAtLastRead = (time.Time{}), nil; !s.spoolHasGap {
			return true, nil
		}
	case member && s.unresponsiveSince.IsZero():
		s.unresponsiveSince = now
		return false, nil
	case now.Sub(s.unresponsiveSince) < archiveFallbackDelay:
		return false, nil
	case lateChangesDue:
	case (member || s.readAfterDeparture) && s.archivedAtLastRead != nil && reported <= *s.archivedAtLastRead:
		s.failingSince = time.Time{}
		return true, nil
	}
	since := s.emittedUntil
	if s.spoolHasGap || lateChangesDue {
		since = w.lateChangesStart(id, s, member)
	}
	if complete, err = w.fallBackToArchive(ctx, id, s, since); complete {
		s.readAfterDeparture = !member
		s.spoolHasGap, s.archivedAtLastRead, s.failingSince = false, &reported, time.Time{}
	}
	return complete, err
}

// lateChangesStart returns the time after which the consumer may lack changes of a node.
//
// If the checkpoint lies in an absence of the node, that is the start of the absence. The watch reads the
// node's log from there once that node, or another absent one, returns or is removed.
func (w *Watch) lateChangesStart(id ring.NodeID, s *watchSource, member bool) causal.HLC {
	since := w.absences.rewind(id, s.emittedUntil)
	if !member { // its log has the writes that an accepted loss gave up
		since = max(since, w.feed.opts.Metadata.Snapshot().LatestLoss(w.bucket))
	}
	return min(since, s.emittedUntil)
}

// fallBackToArchive reads a node's changes from the archive when the node cannot supply them. If
// the archive is unreadable and the node has already deleted the changes, the watch fails at once.
// If the node may still have them, the watch retries for maxSourceFailureDuration and meanwhile
// emits the other nodes' changes.
func (w *Watch) fallBackToArchive(
	ctx context.Context, id ring.NodeID, s *watchSource, since causal.HLC,
) (complete bool, err error) {
	err = w.readArchive(ctx, id, s, since)
	switch {
	case errors.Is(err, errArchiveUnreadable) && (s.spoolHasGap || s.recordFailure(w.feed.opts.Now())):
		return false, &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_ARCHIVE, Message: err.Error()}
	case errors.Is(err, errArchiveUnreadable):
		w.feed.opts.Log.Debug("change feed is waiting for the archive", "error", err)
		s.unresponsiveSince = w.feed.opts.Now() // retry after archiveFallbackDelay
		return false, nil
	}
	return err == nil, err
}

// readSpool pages through a member's on-disk log segments and emits the changes. It stops at the
// end position in the first reply, and leaves later changes for the next poll. Otherwise a poll
// would never end if the client is slower than the writers.
func (w *Watch) readSpool(ctx context.Context, id ring.NodeID, s *watchSource) error {
	// This node may learn of an absence only after the watch has begun.
	if since := w.absences.rewind(id, s.emittedUntil); s.nextPosition == nil || since < s.spoolReadFrom {
		s.nextPosition, s.spoolReadFrom = nil, since
	}
	var nextItemBytes uint64
	for end := uint64(0); ; {
		reply, err := w.emitPage(ctx, id, s, nextItemBytes)
		if err != nil {
			return err
		}
		nextItemBytes = reply.GetNextItemBytes()
		s.nextPosition, s.spoolHasGap = reply.GetNext(), s.spoolHasGap || reply.GetMissing()
		if nextItemBytes == 0 { // learning the size of an item is no progress
			s.failingSince = time.Time{}
		}
		if end == 0 {
			end = reply.GetEnd()
		}
		if !reply.GetMore() || s.nextPosition.GetFile() >= end {
			return nil
		}
	}
}

// emitPage reads the next page of a member's changes and emits it. nextItemBytes is the size of the
// large item that the previous reply withheld, or 0.
func (w *Watch) emitPage(
	ctx context.Context, id ring.NodeID, s *watchSource, nextItemBytes uint64,
) (reply *peerpb.ReadChangesReply, err error) {
	err = w.emitItems(ctx, int(nextItemBytes), func() ([]*peerpb.RangeItem, error) {
		reply, err = w.requestChanges(ctx, id, &peerpb.ReadChanges{
			BucketId: w.bucket, Prefix: w.prefix, Since: uint64(w.absences.rewind(id, s.emittedUntil)),
			Next: s.nextPosition, MaxItemBytes: max(nextItemBytes, maxUnreservedItemBytes),
		})
		return reply.GetItems(), err
	})
	if err == nil {
		err = w.reportSkipped(int(min(reply.GetSkippedBytes(), math.MaxInt32)))
	}
	return reply, err
}

// reportSkipped calls OnSkip, and wraps its error in an emitError.
func (w *Watch) reportSkipped(bytes int) error {
	if bytes == 0 || w.OnSkip == nil {
		return nil
	}
	if err := w.OnSkip(bytes); err != nil {
		return emitError{err}
	}
	return nil
}

// requestChanges fetches one page of changes from the spool of the given node, which may be this
// node.
func (w *Watch) requestChanges(
	ctx context.Context, id ring.NodeID, req *peerpb.ReadChanges,
) (*peerpb.ReadChangesReply, error) {
	ctx, cancel := context.WithTimeout(ctx, pollTimeout)
	defer cancel()
	if id == w.feed.opts.Self {
		return w.feed.ReadChanges(ctx, req)
	}
	reply, err := w.feed.opts.Peers.CallBulk(ctx, id, &peerpb.PeerRequest{
		Body: &peerpb.PeerRequest_ReadChanges{ReadChanges: req},
	})
	if err == nil && reply.GetReadChanges().GetNext() == nil {
		err = rpcerr.MalformedReply(w.feed.opts.Members.Name(id), "changes")
	}
	return reply.GetReadChanges(), err
}

// emitItems calls read and delivers its items to the client. size is their size in bytes, or 0 if they
// are small. Large items are read one at a time, and only when they have a memory quota. All errors
// except those of read are wrapped in an emitError.
func (w *Watch) emitItems(ctx context.Context, size int, read func() ([]*peerpb.RangeItem, error)) (err error) {
	var items []*peerpb.RangeItem
	large := size > maxUnreservedItemBytes
	if !large {
		items, err = read()
		if err != nil || len(items) == 0 {
			return err
		}
	}
	unlock, err := workers.Acquire(ctx, w.emitSem)
	if err != nil {
		return emitError{err}
	}
	defer unlock()
	if large {
		release, err := w.consumer.Reserve(size)
		if err != nil {
			return emitError{err}
		}
		defer release()
		items, err = read()
		if err != nil {
			return err
		}
	}
	if err := w.consumer.Send(items); err != nil {
		return emitError{err}
	}
	return nil
}

// readArchive emits a node's changes after since from the archive.
func (w *Watch) readArchive(ctx context.Context, id ring.NodeID, s *watchSource, since causal.HLC) error {
	snap := w.feed.opts.Metadata.Snapshot()
	if err := checkRetained(snap.Archiving, s.emittedUntil, w.feed.opts.Now()); err != nil {
		return err
	}
	st, key, err := w.feed.conn.open(ctx)
	if err != nil {
		return w.wrapArchiveError(id, err)
	}
	st = st.Sub(store.ClusterFolder(snap.ClusterID))
	if err := w.checkNotPruned(ctx, st, key, id, archive.Span{From: since, End: s.emittedUntil}); err != nil {
		return err
	}
	if err := w.checkNotSwitched(ctx, st, key, id, since); err != nil {
		return err
	}
	var page []*peerpb.RangeItem
	size, skipped := 0, 0
	flush := func() error {
		err := w.emitItems(ctx, size, func() ([]*peerpb.RangeItem, error) { return page, nil })
		if err == nil {
			err = w.reportSkipped(skipped)
		}
		page, size, skipped = nil, 0, 0
		return err
	}
	err = history.ForEachChange(ctx, st, key, id, w.bucket, since,
		func(i archive.Item) error {
			if !w.matches(i) {
				if skipped += w.skippedBytes(i); skipped > maxUnreportedBytes {
					return flush()
				}
				return nil
			}
			itemSize := len(i.Key) + len(i.State)
			if size > 0 && size+itemSize > maxReplyBytes {
				if err := flush(); err != nil {
					return err
				}
			}
			clone := func() *peerpb.RangeItem {
				return &peerpb.RangeItem{Key: bytes.Clone(i.Key), State: bytes.Clone(i.State)}
			}
			if itemSize > maxUnreservedItemBytes {
				return w.emitItems(ctx, itemSize, func() ([]*peerpb.RangeItem, error) { return []*peerpb.RangeItem{clone()}, nil })
			}
			size += itemSize
			page = append(page, clone())
			return nil
		})
	if err == nil {
		err = flush()
	}
	if emitErr, ok := errors.AsType[emitError](err); ok {
		return emitErr.error
	}
	return w.wrapArchiveError(id, err)
}

// checkNotPruned returns an error if the archive may no longer have a node's late changes of a period.
func (w *Watch) checkNotPruned(
	ctx context.Context, st *store.Store, key archive.Key, id ring.NodeID, late archive.Span,
) error {
	if w.feed.opts.Now().Sub(late.From.Time()) < watchRetention {
		return nil
	}
	retained, err := history.ReadCoverage(ctx, st, key)
	if err != nil || retained.Contains(late) {
		return w.wrapArchiveError(id, err)
	}
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD, Message: fmt.Sprintf(
		"the change feed cannot continue because node %s became unreachable at %s, and its later changes "+
			"may have been pruned; "+
			"start again with --from beginning, which reads all existing items and then streams new changes",
		w.feed.opts.Members.Name(id), archive.FormatBoundary(late.From))}
}

// checkNotSwitched returns an error if some of a node's changes after since went to another archive.
func (w *Watch) checkNotSwitched(
	ctx context.Context, st *store.Store, key archive.Key, id ring.NodeID, since causal.HLC,
) error {
	missing, err := history.LogSentElsewhere(ctx, st, key, id, since)
	if err != nil || len(missing) == 0 {
		return w.wrapArchiveError(id, err)
	}
	return &rpcerr.Fault{Code: codes.FailedPrecondition, Reason: pb.Reason_REASON_WATCH_TOO_OLD, Message: fmt.Sprintf(
		"the change feed cannot continue because the log of node %s until %s was deleted or is in another archive; "+
			"start again with --from beginning",
		w.feed.opts.Members.Name(id), archive.FormatBoundary(missing.End()))}
}

// errArchiveUnreadable is wrapped by the error for changes that currently can be read neither from
// their node nor from the archive.
var errArchiveUnreadable = errors.New("failed to read the archive")

func (w *Watch) wrapArchiveError(id ring.NodeID, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w, which is needed because node %s cannot provide the changes directly: %w",
		errArchiveUnreadable, w.feed.opts.Members.Name(id), err)
}

// timeoutError is the error for a live member that returns no changes in time. Clients try a few
// other nodes before they report it.
func (w *Watch) timeoutError(id ring.NodeID) error {
	return &rpcerr.Fault{Code: codes.Unavailable, Reason: pb.Reason_REASON_QUORUM_UNAVAILABLE,
		Message: fmt.Sprintf("change feed requests to node %s have been timing out for %v",
			w.feed.opts.Members.Name(id), maxSourceFailureDuration)}
}
