package coordinator

import (
	"context"
	"math/bits"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/protocol/deadspan"
)

const (
	// maxNarrowingReads limits the reads that search for a difference between dead spans. Most of
	// them halve the range.
	maxNarrowingReads = 24
	// conflictOverfetchItems is the minimum overfetch near such a difference. Replicas locate it only
	// to within a few hundred items.
	conflictOverfetchItems = 256
)

// readMerged reads and merges a page, letting the replicas skip dead items. If they skipped different
// items, it repeats the read so that they return those items, which are then merged as usual.
//
// The coordinator supplies the time against which expiration is checked, so that all replicas agree on
// which items are dead.
func (r *inflightRange) readMerged(ctx context.Context) (mergedPage, error) {
	now := r.c.clock.Peek()
	r.skip = &deadspan.Options{AsOf: now}
	if r.req.linearizable() {
		r.skip.AsOf = 0 // an expired value needs a tombstone; see rereadLinearizable
	}
	if r.req.IncludesDead {
		r.skip = nil
	}
	narrowing := true
	for reads := 1; ; reads++ {
		start := time.Now()
		replies, err := r.collectReplies(ctx)
		if err != nil {
			return mergedPage{}, err
		}
		asOf := max(now, r.c.clock.Peek())
		if r.req.linearizable() && r.avoidReplicaWithoutVotes(replies) {
			continue
		}
		isInDoubt := func(item RangeItem) bool { return item.StoredWithoutVote || needsPaxosRead(item.State, asOf) }
		if isConfirmed(replies) && !(r.req.linearizable() && slices.ContainsFunc(replies[0].reply.Items, isInDoubt)) {
			return confirmedPage(r.req.LimitItems, asOf, replies), nil
		}
		page := mergeResponses(r.req.Policy, r.req.Reverse, r.req.LimitItems, asOf, replies)
		conflict := r.checkSpans(&page, replies)
		if conflict == nil {
			return page, nil
		}
		r.skip = &conflict.Retry
		r.req.replicasDiffer = true
		if r.skip.Bisect {
			r.req.OverfetchItems = max(r.req.OverfetchItems, conflictOverfetchItems)
		}
		deadline, ok := ctx.Deadline()
		shortOfTime := ok && time.Until(deadline) < 4*time.Since(start)
		switch {
		case !narrowing:
			r.skip = nil
		case shortOfTime || reads == maxNarrowingReads:
			r.skip.Until = conflict.Start
			narrowing = false
		}
	}
}

// maxRereadsForVotes is the number of items that are cheaper to read singly than as a page of another replica.
const maxRereadsForVotes = 8

// avoidReplicaWithoutVotes reports whether the page should be read again from other owners, because many copies of one do not
// count as votes. That is usual for a new owner, until the recent ballots are settled.
func (r *inflightRange) avoidReplicaWithoutVotes(replies []rangeAnswer) bool {
	if r.plan.Avoided != 0 || len(replies)+bits.OnesCount64(uint64(r.plan.SlowOwners)) >= r.plan.NumOwners {
		return false
	}
	for _, a := range replies {
		numUnvoted := 0
		for i := range a.reply.Items {
			if a.reply.Items[i].StoredWithoutVote {
				numUnvoted++
			}
		}
		if numUnvoted > maxRereadsForVotes {
			r.plan.Avoided = r.plan.Avoided.With(a.replica)
		}
	}
	return r.plan.Avoided != 0
}

// checkSpans returns the first conflict between the dead spans within the page, or nil.
func (r *inflightRange) checkSpans(page *mergedPage, replies []rangeAnswer) *deadspan.Conflict {
	if !slices.ContainsFunc(replies, func(a rangeAnswer) bool { return len(a.reply.Skipped.Spans) > 0 }) {
		return nil
	}
	skipped := make([]deadspan.Skipped, len(replies))
	for i, a := range replies {
		skipped[i] = a.reply.Skipped
	}
	keys := make([][]byte, len(page.allItems))
	for i, item := range page.allItems {
		keys[i] = item.key
	}
	return deadspan.Check(*r.skip, deadspan.Direction{Reverse: r.req.Reverse}, skipped, keys, page.Done)
}

// rereadWithValues repairs the divergent items of a keys-only page. Their states lack the values, so
// writing them back would destroy data. Each item is instead read again as a page of its own.
func (r *inflightRange) rereadWithValues(ctx context.Context, page *mergedPage) error {
	diverged := func(item *mergedItem) bool { return item.diverged }
	return r.rereadItems(ctx, page, diverged, func(ctx context.Context, key []byte) (causal.State, error) {
		req := r.req
		req.KeysOnly = false
		req.replicasDiffer = true
		req.Token = tokenOfKey(key)
		req.Start, req.End = deadspan.Direction{}.Around(key)
		single, err := r.c.Range(ctx, req)
		if err != nil || len(single.Items) == 0 {
			return causal.State{}, err
		}
		return single.Items[0].State, nil
	})
}
