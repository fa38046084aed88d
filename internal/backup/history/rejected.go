package history

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/backup/archive"
)

// The archive of a linearizable bucket contains Paxos proposals. An item's newest proposal may
// still be undecided at the restore time, and its write may be rejected afterwards. A restore must
// omit such a write.
//
// To reject a write that was already proposed, a coordinator must commit a state that lists the
// write's request ID as refused. The log after the restore time therefore identifies the rejected
// proposals. A chosen proposal never looks rejected, because every state with a higher ballot
// descends from it.
//
// A rejection can be archived while a restore is running, so that only some nodes see it. The anti-entropy
// at the end of the restore reconciles their replicas.

// rejectionLookahead is how far past the restore time the log is searched for rejections of earlier
// writes. A write can only be rejected within its retry window.
const rejectionLookahead = causal.RetryWindow + clockOffsetMargin

// clockOffsetMargin allows for the differences between the nodes' clocks.
const clockOffsetMargin = 5 * time.Second

// rejectionFilter removes from a cut the Paxos proposals that were rejected after the cut's time.
type rejectionFilter struct {
	mu    sync.Mutex
	items map[string]*itemRejections // items that have rejected writes, keyed by archive.Item.Key
}

// itemRejections tracks a linearizable item that has writes which were requested before the restore
// time, but which the later log lists as rejected.
type itemRejections struct {
	// rejectionBallots maps the request ID of each rejected write to the highest Paxos ballot of an
	// item state that lists the write as rejected.
	rejectionBallots map[causal.RequestID]causal.Ballot
	// firstRejectingState is the item's oldest state after the restore time that lists one of these
	// writes as rejected.
	firstRejectingState causal.State
	// newestRejectedState is the newest rejected proposal up to the restore time.
	// newestUnrejectedState is the newest state up to that time that was not rejected.
	newestRejectedState, newestUnrejectedState causal.State
	// inFullBackup is set if a full backup captured a rejected proposal, and therefore lacks the
	// item's state from before that proposal.
	inFullBackup bool
}

// rejectionLookaheadEnd returns the time up to which a restore to at searches the log for rejected writes.
func rejectionLookaheadEnd(at causal.HLC) causal.HLC {
	return archive.BoundaryBefore(at.Next().Time().Add(rejectionLookahead))
}

// LookaheadGaps returns the gaps in the log shortly after the given restore time. A restore reads
// that part of the log to learn which earlier linearizable writes were rejected. The result omits
// parts that were pruned.
func (h *History) LookaheadGaps(at causal.HLC) []Gap {
	retained := h.completeLogSpans.Intersect(archive.Spans{{From: at, End: rejectionLookaheadEnd(at)}})
	return slices.DeleteFunc(h.Gaps(), func(g Gap) bool { return g.IsMetadata || !retained.Overlaps(g.Span) })
}

// findRejections reads the log that follows the restore time to find the rejected proposals. It
// skips objects that were pruned. It records damaged objects, so that ReadWithFallback replaces a
// damaged merged log object by the log objects that were merged into it.
func (c *ConsistentCut) findRejections(ctx context.Context) (*rejectionFilter, error) {
	r := &rejectionFilter{items: make(map[string]*itemRejections)}
	horizon := rejectionLookaheadEnd(c.at)
	add := func(_, _ int, key []byte, s causal.State) error {
		r.add(key, s, c.at)
		return nil
	}
	var reads []*objectRead
	for _, n := range c.history.logs {
		if n.End > c.at && n.From < horizon {
			read := c.logRead(n, c.at, horizon, add)
			read.mayBeMissing = true
			reads = append(reads, read)
		}
	}
	return r, c.readObjects(ctx, reads)
}

// FindLaterTransaction returns what MayHaveLaterTransaction would report after a read of all items. It usually
// reads only the log of the minutes around the cut's time.
func (c *ConsistentCut) FindLaterTransaction(ctx context.Context) (bool, error) {
	leaves, err := c.leavesWithRejectedProposals(ctx)
	if err != nil || len(leaves) == 0 {
		return false, err
	}
	c, err = c.ReadWithFallback(ctx, func(c *ConsistentCut) error {
		return c.ForEachItemInLeaves(ctx, func(leaf int) bool { return leaves[leaf] }, discardState)
	})
	return err == nil && c.hasLaterTransaction, err
}

// leavesWithRejectedProposals returns the leaves of the items whose newest state in the cut is a proposal that
// was rejected only after another write. Such a proposal is at most rejectionLookahead older than the cut.
func (c *ConsistentCut) leavesWithRejectedProposals(ctx context.Context) (map[int]bool, error) {
	r, err := c.findRejections(ctx)
	if err != nil || len(r.items) == 0 {
		return nil, err
	}
	from, record := archive.BoundaryBefore(c.at.Next().Time().Add(-rejectionLookahead)), r.filter(false, discardState)
	var reads []*objectRead
	for _, n := range c.history.logs {
		if n.End > from && n.From < c.at {
			read := c.logRead(n, from, c.at, func(_, _ int, key []byte, s causal.State) error {
				if len(s.Versions) == 0 || max(s.Versions[0].Dot.HLC, s.Transaction().Changed) > c.at {
					return nil
				}
				return record(key, s)
			})
			read.mayBeMissing, read.mayBeDamaged = true, true // the read of the cut reports what it needs
			reads = append(reads, read)
		}
	}
	if err := c.readObjects(ctx, reads); err != nil {
		return nil, err
	}
	leaves := make(map[int]bool)
	for key, item := range r.items {
		if item.isNewestRejected() && item.firstRejectingState.Versions[0].Dot.HLC > c.at {
			leaves[int(binary.BigEndian.Uint16([]byte(key)))] = true
		}
	}
	return leaves, nil
}

func discardState([]byte, causal.State) error { return nil }

// add records the request IDs that s lists as refused. s is an item state from the log after the
// restore time. Requests that were issued after the restore time are ignored.
func (r *rejectionFilter) add(key []byte, s causal.State, at causal.HLC) {
	if s.Ballot().IsZero() {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range s.Versions[0].Paxos.RejectedIDs {
		if id.Millis() > at.Millis() {
			// The IDs are sorted by time, so all remaining requests were issued after the restore
			// time. A version is never older than its request, so the snapshot has none of their
			// writes.
			break
		}
		item := r.items[string(key)]
		if item == nil {
			item = &itemRejections{rejectionBallots: make(map[causal.RequestID]causal.Ballot), firstRejectingState: s}
			r.items[string(key)] = item
		}
		if s.Ballot().Compare(item.rejectionBallots[id]) > 0 {
			item.rejectionBallots[id] = s.Ballot()
		}
		if s.Ballot().Compare(item.firstRejectingState.Ballot()) < 0 {
			item.firstRejectingState = s
		}
	}
}

// filter wraps visit to drop rejected Paxos proposals. inFullBackup specifies whether the states
// come from full backups or from the log. The result is safe for concurrent use if visit is.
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

// recordAndCheckRejected reports whether s contains a rejected write, and accordingly merges s into
// item.newestRejectedState or item.newestUnrejectedState. One proposal can apply several writes, so it also
// checks the request IDs in the version's causal history.
func (r *rejectionFilter) recordAndCheckRejected(item *itemRejections, s causal.State, inFullBackup bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	refused := func(id causal.RequestID) bool { return item.rejectionBallots[id].Compare(s.Ballot()) > 0 }
	if v := &s.Versions[0]; !refused(v.RequestID) && !slices.ContainsFunc(v.Past.Replaced(), refused) {
		item.newestUnrejectedState = causal.Merge(causal.Linear, item.newestUnrejectedState, s)
		return false
	}
	item.newestRejectedState, item.inFullBackup = causal.Merge(causal.Linear, item.newestRejectedState, s),
		item.inFullBackup || inFullBackup
	return true
}

// emitReplacements handles items whose rejected proposal was dropped, but whose previous state is
// missing from the snapshot. For each such item, it calls visit with the first state that records
// the rejection. That state may be slightly newer than the restore time, but omitting it would lose
// an acknowledged write.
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

// mayEmitLaterTransaction reports whether the snapshot may include a transaction's write from after
// the restore time. The risk arises when emitReplacements substitutes a later state for a rejected
// proposal. A transaction may have written the later state itself. Or the later state may have
// overwritten writes made since the proposal, any of which could belong to a transaction.
func (r *rejectionFilter) mayEmitLaterTransaction(at causal.HLC) bool {
	for _, item := range r.items {
		later := item.firstRejectingState
		if !item.lacksPredecessor() || later.Versions[0].Dot.HLC <= at {
			continue
		}
		isNew := func(id causal.RequestID) bool { return !item.newestRejectedState.Versions[0].Past.HasRequestID(id) }
		if later.Transaction().Written || slices.ContainsFunc(later.Versions[0].Past.Replaced(), isNew) {
			return true
		}
	}
	return false
}

// isNewestRejected reports whether the item's newest state at the restore time is a rejected proposal.
func (c *itemRejections) isNewestRejected() bool {
	return c.newestRejectedState.Ballot().Compare(c.newestUnrejectedState.Ballot()) > 0
}

// lacksPredecessor reports whether the item's newest state at the restore time is a rejected
// proposal, and the state before that proposal is missing from the snapshot.
func (c *itemRejections) lacksPredecessor() bool {
	if !c.isNewestRejected() {
		return false
	}
	var survivor causal.Version
	if len(c.newestUnrejectedState.Versions) > 0 {
		survivor = c.newestUnrejectedState.Versions[0]
	} else if c.inFullBackup {
		return true
	}
	return slices.ContainsFunc(c.newestRejectedState.Versions[0].Past.Replaced(), func(id causal.RequestID) bool {
		if l := c.newestUnrejectedState.Lock(); l != nil && l.Attempt == id {
			// This transaction's write is not missing. It is pending in the surviving state's lock,
			// and the snapshot includes the commit, so the restore will apply it.
			return false
		}
		return c.rejectionBallots[id].IsZero() && id != survivor.RequestID && !survivor.Past.HasRequestID(id)
	})
}
