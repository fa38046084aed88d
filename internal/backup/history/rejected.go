package history

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
	"github.com/starling-db/starling/internal/backup/store"
)

// The archive of a linearizable bucket contains Paxos proposals. The newest one at the time of a
// cut may be undecided, and its write may be rejected after the cut. A coordinator rejects a write
// that was already proposed only by committing a state that lists its request id as refused, so
// the log after the cut identifies these proposals. A chosen proposal is never mistaken for one:
// every state with a higher ballot descends from it.

// rejectionLookahead bounds how long after the time of a Cut an earlier write can still be
// rejected: the retry window and a margin for clock offsets.
const rejectionLookahead = causal.RetryWindow + 5*time.Second

// rejectionFilter removes from a Cut the Paxos proposals that were rejected after the Cut's time.
type rejectionFilter struct {
	mu    sync.Mutex
	items map[string]*contestedItem // by item key
}

// contestedItem is a linearizable item with write requests from before the restore time that the
// later log lists as refused.
type contestedItem struct {
	// refusedBallots maps each refused request id to the highest ballot of a state that lists it.
	refusedBallots map[causal.RequestID]causal.Ballot
	// firstRejectingState is the oldest state after the cut that lists a refused request.
	firstRejectingState causal.State
	// newestRejected is the newest rejected proposal in the cut, and newestSurviving is the newest
	// other state.
	newestRejected, newestSurviving causal.State
	// inFullBackup is set if a full backup contains a rejected proposal in place of its
	// predecessor.
	inFullBackup bool
}

func lookaheadEnd(at causal.HLC) causal.HLC {
	return archive.BoundaryBefore(at.Next().Time().Add(rejectionLookahead))
}

// LookaheadGaps returns the missing and damaged parts of the log that could reject linearizable
// writes from before a time. It omits parts that were pruned.
func (h *History) LookaheadGaps(at causal.HLC) []Gap {
	retained := h.completeLogSpans.Intersect(archive.Spans{{From: at, End: lookaheadEnd(at)}})
	return slices.DeleteFunc(h.Gaps(), func(g Gap) bool { return g.IsMetadata || !retained.Overlaps(g.Span) })
}

// findRejections reads the log that follows the restore time to find the rejected proposals. It
// skips objects that were pruned. It records damaged objects, so that ReadWithFallback replaces a
// damaged merged log object by the log objects that were merged into it.
func (c *Cut) findRejections(ctx context.Context) (*rejectionFilter, error) {
	r := &rejectionFilter{items: make(map[string]*contestedItem)}
	horizon := lookaheadEnd(c.at)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxConcurrentReads)
	for _, n := range c.h.logs {
		if n.End <= c.at || n.From >= horizon {
			continue
		}
		group.Go(func() error {
			err := c.readRejections(ctx, n, horizon, r)
			if errors.Is(err, store.ErrNotFound) {
				return nil
			}
			return c.damage.recordIfDamaged(err)
		})
	}
	return r, group.Wait()
}

func (c *Cut) readRejections(ctx context.Context, n archive.Name, horizon causal.HLC, r *rejectionFilter) error {
	log, o, err := c.h.openLog(ctx, n)
	if err != nil {
		return err
	}
	later := slices.Clone(log.Segments)
	for i := range later {
		if later[i].End <= c.at {
			later[i].From = horizon // makes blockRanges skip the segment
		}
	}
	for _, p := range blockRanges(later, horizon) {
		err := forEachState(o, p[0], p[1], c.bucket, func(_ int, key []byte, s causal.State) error {
			r.add(key, s, c.at)
			return nil
		})
		if err != nil {
			return err
		}
	}
	return ctx.Err()
}

// add records the requests from before the cut that a later state lists as refused.
func (r *rejectionFilter) add(key []byte, s causal.State, at causal.HLC) {
	if s.Ballot().IsZero() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range s.Versions[0].Paxos.RejectedIDs {
		if id.Millis() > at.Millis() {
			break // the ids ascend, and a version is never older than its request id
		}
		item := r.items[string(key)]
		if item == nil {
			item = &contestedItem{refusedBallots: make(map[causal.RequestID]causal.Ballot), firstRejectingState: s}
			r.items[string(key)] = item
		}
		if s.Ballot().Compare(item.refusedBallots[id]) > 0 {
			item.refusedBallots[id] = s.Ballot()
		}
		if s.Ballot().Compare(item.firstRejectingState.Ballot()) < 0 {
			item.firstRejectingState = s
		}
	}
}

// filter wraps visit to drop rejected proposals. The result is safe for concurrent use if visit is.
func (r *rejectionFilter) filter(
	inFullBackup bool, visit func([]byte, causal.State) error,
) func([]byte, causal.State) error {
	return func(key []byte, s causal.State) error {
		if item := r.items[string(key)]; item != nil && len(s.Versions) > 0 &&
			r.recordAndCheckRejected(item, s, inFullBackup) {
			return nil
		}
		return visit(key, s)
	}
}

// recordAndCheckRejected reports whether s contains a rejected write. One proposal can apply
// several writes.
func (r *rejectionFilter) recordAndCheckRejected(item *contestedItem, s causal.State, inFullBackup bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	refused := func(id causal.RequestID) bool { return item.refusedBallots[id].Compare(s.Ballot()) > 0 }
	if v := &s.Versions[0]; !refused(v.RequestID) && !slices.ContainsFunc(v.Past.Replaced(), refused) {
		item.newestSurviving = causal.Merge(causal.Linear, item.newestSurviving, s)
		return false
	}
	item.newestRejected, item.inFullBackup = causal.Merge(causal.Linear, item.newestRejected, s),
		item.inFullBackup || inFullBackup
	return true
}

// emitReplacements handles the items for which the cut holds a rejected proposal but not the state
// before it. For each, it emits the first later state that records the rejection. That state may be
// slightly newer than the cut, but omitting it would lose an acknowledged write.
func (r *rejectionFilter) emitReplacements(visit func([]byte, causal.State) error) error {
	for key, item := range r.items {
		if !item.lacksPredecessor() {
			continue
		}
		if err := visit([]byte(key), item.firstRejectingState); err != nil {
			return err
		}
	}
	return nil
}

// mayEmitLaterTransaction reports whether a replacement is newer than at, and either was written by
// a transaction or follows other new writes, whose origin is unknown.
func (r *rejectionFilter) mayEmitLaterTransaction(at causal.HLC) bool {
	for _, item := range r.items {
		later := item.firstRejectingState
		if !item.lacksPredecessor() || later.Versions[0].Dot.HLC <= at {
			continue
		}
		isNew := func(id causal.RequestID) bool { return !item.newestRejected.Versions[0].Past.HasRequestID(id) }
		if later.Transaction().Written || slices.ContainsFunc(later.Versions[0].Past.Replaced(), isNew) {
			return true
		}
	}
	return false
}

// lacksPredecessor reports whether the item's newest state in the cut is a rejected proposal, and
// the cut lacks the state that this proposal replaced.
func (c *contestedItem) lacksPredecessor() bool {
	if c.newestRejected.Ballot().Compare(c.newestSurviving.Ballot()) <= 0 {
		return false
	}
	var survivor causal.Version
	if len(c.newestSurviving.Versions) > 0 {
		survivor = c.newestSurviving.Versions[0]
	} else if c.inFullBackup {
		return true
	}
	return slices.ContainsFunc(c.newestRejected.Versions[0].Past.Replaced(), func(id causal.RequestID) bool {
		if l := c.newestSurviving.Lock(); l != nil && l.Attempt == id {
			return false // the lock holds this write, and the cut has its commit
		}
		return c.refusedBallots[id].IsZero() && id != survivor.RequestID && !survivor.Past.HasRequestID(id)
	})
}
