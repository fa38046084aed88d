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

// LookaheadEnd returns the time up to which a restore to at searches the log for rejected writes.
func LookaheadEnd(at causal.HLC) causal.HLC {
	return archive.BoundaryBefore(at.Next().Time().Add(rejectionLookahead))
}

// LookaheadGaps returns the gaps in the log shortly after the given restore time. A restore reads
// that part of the log to learn which earlier linearizable writes were rejected. The result omits
// parts that were pruned.
func (h *History) LookaheadGaps(at causal.HLC) []Gap {
	retained := h.completeLogSpans.Intersect(archive.Spans{{From: at, End: LookaheadEnd(at)}})
	return slices.DeleteFunc(h.Gaps(), func(g Gap) bool { return g.IsMetadata || !retained.Overlaps(g.Span) })
}

// findRejections reads the log that follows the restore time to find the rejected proposals. It
// skips objects that were pruned. It records damaged objects, so that ReadWithFallback replaces a
// damaged merged log object by the log objects that were merged into it.
func (c *ConsistentCut) findRejections(ctx context.Context) (*rejectionFilter, error) {
	r := &rejectionFilter{items: make(map[string]*itemRejections)}
	horizon := LookaheadEnd(c.at)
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

// LacksLookahead reports whether the archive has lost or pruned a part of the log in which the cut would look for
// rejected writes. The end of the archive does not count, because a write that is undecided there has an unknown outcome.
func (c *ConsistentCut) LacksLookahead() bool {
	h, lookahead := c.history, archive.Span{From: c.at, End: LookaheadEnd(c.at)}
	isPruned := lookahead.End < h.completeLogSpans.End() && !h.completeLogSpans.Contains(lookahead)
	return c.bucket.Linearizable && (isPruned || len(h.LookaheadGaps(c.at)) > 0)
}

// IsInexact reports whether the cut of a linearizable bucket may include a rejected write, or a state from after its
// time. It usually reads only the log of the minutes around that time.
func (c *ConsistentCut) IsInexact(ctx context.Context) (bool, error) {
	if c.LacksLookahead() {
		if found, err := c.hasUndecidedProposal(ctx); found || err != nil {
			return found, err
		}
	}
	leaves, err := c.leavesWithRejectedProposals(ctx)
	if err != nil || len(leaves) == 0 {
		return false, err
	}
	c, err = c.ReadWithFallback(ctx, func(c *ConsistentCut) error {
		return c.ForEachItemInLeaves(ctx, func(leaf int) bool { return leaves[leaf] }, discardState)
	})
	return err == nil && c.hasLaterState, err
}

// readRejectablePeriod calls visit concurrently with the log's states that can still be rejected after the cut's time.
// Such a proposal is at most rejectionLookahead older than the cut.
func (c *ConsistentCut) readRejectablePeriod(ctx context.Context, visit func(key []byte, s causal.State) error) error {
	from := archive.BoundaryBefore(c.at.Next().Time().Add(-rejectionLookahead))
	var reads []*objectRead
	for _, n := range c.history.logs {
		if n.End > from && n.From < c.at {
			read := c.logRead(n, from, c.at, func(_, _ int, key []byte, s causal.State) error {
				if s.MaxHLC() > c.at {
					return nil
				}
				return visit(key, s)
			})
			read.mayBeMissing, read.mayBeDamaged = true, true // the read of the cut reports what it needs
			reads = append(reads, read)
		}
	}
	return c.readObjects(ctx, reads)
}

// hasUndecidedProposal reports whether an item's newest write in the cut lacks a commit record (see
// storage.IsCommitRecord), and is recent enough to be rejected afterward.
func (c *ConsistentCut) hasUndecidedProposal(ctx context.Context) (bool, error) {
	type times struct{ proposed, chosen causal.HLC }
	var mu sync.Mutex
	items := make(map[string]times)
	err := c.readRejectablePeriod(ctx, func(key []byte, s causal.State) error {
		mu.Lock()
		defer mu.Unlock()
		t := items[string(key)]
		if len(s.Versions) == 0 {
			t.chosen = max(t.chosen, s.Floor)
		} else if v := &s.Versions[0]; !v.IsPlaceholder() && LookaheadEnd(v.Dot.HLC) > c.at {
			t.proposed = max(t.proposed, v.Dot.HLC)
		}
		items[string(key)] = t
		return nil
	})
	for _, t := range items {
		if t.proposed > t.chosen {
			return true, err
		}
	}
	return false, err
}

// leavesWithRejectedProposals returns the leaves of the items whose newest state in the cut is a rejected proposal, and
// whose replacement would be wrong.
func (c *ConsistentCut) leavesWithRejectedProposals(ctx context.Context) (map[int]bool, error) {
	r, err := c.findRejections(ctx)
	if err != nil || len(r.items) == 0 {
		return nil, err
	}
	if err := c.readRejectablePeriod(ctx, r.filter(false, discardState)); err != nil {
		return nil, err
	}
	leaves := make(map[int]bool)
	for key, item := range r.items {
		if item.isNewestRejected() && item.mayHaveChangedAfter(c.at) {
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
// item.newestRejectedState or item.newestUnrejectedState.
func (r *rejectionFilter) recordAndCheckRejected(item *itemRejections, s causal.State, inFullBackup bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !item.hasRejectedWrite(s) {
		item.newestUnrejectedState = causal.Merge(causal.Linear, item.newestUnrejectedState, s)
		return false
	}
	item.newestRejectedState, item.inFullBackup = causal.Merge(causal.Linear, item.newestRejectedState, s),
		item.inFullBackup || inFullBackup
	return true
}

// emitReplacements handles items whose rejected proposal was dropped, but whose previous state is
// missing from the snapshot. For each such item, it calls visit with the first state that records
// the rejection. Omitting that state would lose an acknowledged write, but it may be newer than the
// restore time, which is then inexact.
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

// mayEmitLaterState reports whether emitReplacements may emit a state that its item did not have at the restore time.
func (r *rejectionFilter) mayEmitLaterState(at causal.HLC) bool {
	for _, item := range r.items {
		if item.lacksPredecessor() && item.mayHaveChangedAfter(at) {
			return true
		}
	}
	return false
}

// mayHaveChangedAfter reports whether firstRejectingState may differ from the item's state at the given time. A rejection
// replaces an expired value by a tombstone with the same dot, so a tombstone's age proves nothing.
func (c *itemRejections) mayHaveChangedAfter(at causal.HLC) bool {
	v := &c.firstRejectingState.Versions[0]
	return !v.IsPlaceholder() && (v.Dot.HLC > at || v.Tombstone || c.hasRejectedWrite(c.firstRejectingState))
}

// hasRejectedWrite reports whether s is a proposal with a write that was rejected later. One proposal can apply several
// writes, so it also checks the request IDs in the version's causal history.
func (c *itemRejections) hasRejectedWrite(s causal.State) bool {
	isRejected := func(id causal.RequestID) bool { return c.rejectionBallots[id].Compare(s.Ballot()) > 0 }
	return isRejected(s.Versions[0].RequestID) || slices.ContainsFunc(s.Versions[0].Past.Replaced(), isRejected)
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
