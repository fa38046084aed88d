package restore

import (
	"context"
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/history"
	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/storage/extsort"
)

// itemSortBytes is the size of the buffer in which a query sorts the versions of its item.
const itemSortBytes = 4 << 20

// itemReplay reads the spans of an itemPlan, and reports the changes.
type itemReplay struct {
	*itemPlan
	snapshot Snapshot // of the current span
	// previous is the last state. Its At is 0 if that state is unknown.
	previous  ItemChange
	uncertain archive.Spans
	// mayBeCollection is set if the key can name a set or a map, whose members are separate items.
	mayBeCollection bool
	sawValue        bool
}

func (r *itemReplay) run(ctx context.Context) error {
	if r.folder != r.reader.ownFolder() && r.reader.local != nil {
		text := "this cluster has archived nothing, so the data is that of another cluster, " + r.folder
		if err := r.notify(noticeWarning, r.First, r.Last, text); err != nil {
			return err
		}
	}
	for _, span := range r.spans {
		if err := r.readSpan(ctx, span); err != nil {
			return err
		}
	}
	last := r.spans[len(r.spans)-1].last
	if last < r.Last {
		if err := r.notify(noticeGap, nextBoundary(last), r.Last, "the changes have not been archived"); err != nil {
			return err
		}
	}
	if r.mayBeCollection && !r.sawValue {
		const text = "if the key names a set or a map, pass an element or a field as the sort key, " +
			"or read all of it with export --at and --prefix"
		if err := r.notify(noticeWarning, r.First, last, text); err != nil {
			return err
		}
	}
	return r.Consumer.Done(last)
}

func (r *itemReplay) readSpan(ctx context.Context, span itemSpan) (err error) {
	if span.unreadable != nil && !span.lacksBucket() {
		r.previous = ItemChange{}
		switch {
		case span.isDenied:
			return r.notify(noticeDenied, span.first, span.last, span.unreadable.Error())
		case span.isIncomplete():
			return r.notify(noticeGap, span.first, span.last, span.unreadable.Error())
		}
		return r.notify(noticeGap, span.first, span.last, "backups were not enabled")
	}
	if span.bucket.GetId() != r.previous.BucketID && len(r.previous.State.Versions) > 0 {
		r.previous = ItemChange{
			Kind: changeDropped, Time: span.first.Boundary().Next(), At: span.first, BucketID: r.previous.BucketID,
		}
		if err := r.Consumer.Change(r.previous); err != nil {
			return err
		}
	}
	if span.lacksBucket() {
		r.previous.At = span.last
		return nil
	}
	if r.snapshot, err = r.open(ctx, span); err != nil {
		return err
	}
	r.mayBeCollection = r.mayBeCollection || r.snapshot.Policy == causal.AddWins && !span.hasSortKey
	if r.Strict {
		return r.readState(ctx, span)
	}
	return r.readChanges(ctx, span)
}

// readState reports the item as a restore to the end of the span reads it.
func (r *itemReplay) readState(ctx context.Context, span itemSpan) (err error) {
	if err := r.refuseIfInexact(ctx, exactnessOf(r.history), span.last); err != nil {
		return err
	}
	items, err := r.snapshot.SortItems(ctx, SortOptions{FS: r.FS, Dir: r.Dir, BufferBytes: itemSortBytes})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, items.Close()) }()
	if len(items.Notices) > 0 || items.Cut.LacksLookahead() { // checking this first would double the cost of every read
		e := exactness{history: r.history, linearizable: []*peerpb.Restore{span.restore}, itemKey: span.key}
		if err := r.refuseIfInexact(ctx, e, span.last); err != nil {
			return err
		}
	}
	var state causal.State
	err = items.ForEach(ctx, func(_ []byte, s causal.State) error {
		state = s
		return nil
	})
	if err != nil {
		return err
	}
	r.snapshot = items.Snapshot
	if err := r.notifyOfCut(ctx, span, items.Notices); err != nil {
		return err
	}
	return r.observe(span.last, span.last, state, 0)
}

// refuseIfInexact returns an error if the archive has no exact state for the boundary at.
func (r *itemReplay) refuseIfInexact(ctx context.Context, e exactness, at causal.HLC) error {
	next, err := e.nextExactTime(ctx, at)
	if err != nil || next == 0 {
		return err
	}
	return e.inexactTimeError(ctx, at, next, "read the item's history", func(at causal.HLC) bool {
		span, err := r.planSpan(ctx, at)
		if err != nil || span.unreadable != nil {
			return false
		}
		next, err := e.nextExactTime(ctx, at)
		return err == nil && next == 0
	})
}

// readChanges reports all states of a span.
func (r *itemReplay) readChanges(ctx context.Context, span itemSpan) error {
	_, err := r.snapshot.Cut.ReadWithFallback(ctx, func(cut *history.ConsistentCut) (err error) {
		sorter, err := extsort.NewSorterSize(r.FS, r.Dir, itemSortBytes)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, sorter.Close()) }()
		timeline, err := cut.ReadTimeline(ctx, span.first, sorter)
		if err != nil {
			return err
		}
		// The cut has found all its damage by now, so nothing is reported twice.
		r.snapshot.Cut = cut
		if err := r.notifyOfCut(ctx, span, nil); err != nil {
			return err
		}
		return timeline.ForEachState(ctx, r.snapshot.Policy, func(first, last causal.HLC, s causal.State) error {
			if HasPendingWrite(s) {
				return r.observeLocked(ctx, first, last, s)
			}
			return r.observe(first, last, s, history.LastChange(s))
		})
	})
	return err
}

// observe reports the changes of an item that has the merged state s from first through last. changed is
// when s was written.
func (r *itemReplay) observe(first, last causal.HLC, s causal.State, changed causal.HLC) error {
	for at := first; ; {
		view, err := r.snapshot.Policy.View(r.snapshot.VisibleState(s, at), at.Next())
		if err != nil {
			return err
		}
		r.sawValue = r.sawValue || len(view.Versions) > 0
		c := ItemChange{
			Kind: changeState, Time: at.Next(), At: at, State: view, BucketID: r.snapshot.Cut.Bucket().ID,
			Uncertain: r.uncertain.Overlaps(archive.Span{From: at.Boundary(), End: at}),
		}
		if r.previous.At != 0 {
			c.Kind, c.Time = classifyChange(r.previous.State, view, changed, at)
		}
		if r.previous = c; c.Kind != "" {
			if err := r.Consumer.Change(c); err != nil {
				return err
			}
		}
		expiry := nextExpiry(view)
		if expiry > last {
			return nil
		}
		at = history.BoundaryAtOrAfter(expiry)
	}
}

// observeLocked is like observe for an item with a transaction's pending write. The write counts from the
// commit, for which it runs a binary search.
func (r *itemReplay) observeLocked(ctx context.Context, first, last causal.HLC, s causal.State) error {
	commit := nextBoundary(last)
	for low := first; low < commit; {
		middle := (low + (commit-low)/2).Next().Boundary()
		committed, err := r.isCommitted(ctx, s, middle)
		switch {
		case err != nil:
			return err
		case committed:
			commit = middle
		default:
			low = nextBoundary(middle)
		}
	}
	if commit > first {
		if err := r.observe(first, commit.Boundary(), s, s.Versions[0].Dot.HLC); err != nil || commit > last {
			return err
		}
	}
	return r.observe(commit, last, applyArchivedLock(s), max(history.LastChange(s), commit.Boundary().Next()))
}

// isCommitted reports whether a restore to the boundary at applies the lock of s.
func (r *itemReplay) isCommitted(ctx context.Context, s causal.State, at causal.HLC) (committed bool, err error) {
	locks := NewLockResolver(r.FS, r.FS.PathJoin(r.Dir, "locks"))
	defer func() { err = errors.Join(err, locks.Close()) }()
	if err := locks.Add(nil, s); err != nil {
		return false, err
	}
	cut, err := r.snapshot.Cut.Earlier(ctx, at)
	if err != nil {
		return false, err
	}
	gaps, err := locks.Resolve(ctx, cut, func([]byte, causal.State) error {
		committed = true
		return nil
	})
	if err == nil && len(gaps) > 0 && !r.uncertain.Overlaps(archive.Span{From: at.Boundary(), End: at}) {
		err = r.notify(noticeGap, at, at, "the outcome of a transaction is unknown: "+gaps[0].String())
	}
	return committed, err
}

// notifyOfCut reports the limitations of the cut that was just read.
func (r *itemReplay) notifyOfCut(ctx context.Context, span itemSpan, warnings []string) error {
	cut := r.snapshot.Cut
	for _, gap := range cut.MissingParts() {
		// A missed change can determine the state until the next full backup.
		if err := r.notify(noticeGap, max(span.first, nextBoundary(gap.Span.From)), span.last, gap.String()); err != nil {
			return err
		}
	}
	if err := r.notifyOfInexactTimes(ctx, span); err != nil {
		return err
	}
	crossed, err := restoreLosses(ctx, cut, causal.HLC(span.restore.GetFromHlc()), span.losses)
	if err != nil {
		return err
	}
	if r.snapshot.Policy == causal.Linear {
		for _, gap := range history.DescribeGaps(cut.History().LookaheadGaps(span.last)) {
			warnings = append(warnings, "a write may have been rejected shortly afterward: "+gap)
		}
	}
	for _, text := range slices.Concat(warnings, crossed.Warnings, cut.ProvisionalWarnings()) {
		if err := r.notify(noticeWarning, span.first, span.last, text); err != nil {
			return err
		}
	}
	return nil
}

func (r *itemReplay) notifyOfInexactTimes(ctx context.Context, span itemSpan) error {
	inexact, undecided, err := r.snapshot.Cut.History().InexactTimes(ctx, span.first, span.last)
	if err != nil {
		return err
	}
	for _, s := range inexact {
		const reason = "the archive has merged the changes of several seconds, so it can show an older state"
		if err := r.notify(noticeInexact, nextBoundary(s.From), s.End, reason); err != nil {
			return err
		}
	}
	for _, s := range undecided {
		const reason = "some of these times may be inexact; a shorter period shows which"
		if err := r.notify(noticeWarning, nextBoundary(s.From), s.End, reason); err != nil {
			return err
		}
	}
	return nil
}

func (r *itemReplay) notify(kind string, first, last causal.HLC, message string) error {
	if kind != noticeWarning {
		r.uncertain = archive.Union(append(r.uncertain, archive.Span{From: first.Boundary(), End: last})...)
	}
	return r.Consumer.Notice(&pb.HistoryNotice{
		Kind: kind, FromMs: first.Next().Millis(), ToMs: last.Next().Millis(), Message: message,
	})
}
