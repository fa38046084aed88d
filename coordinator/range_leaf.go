package coordinator

import (
	"bytes"
	"slices"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
)

// The items of one partition key lie in one Merkle leaf. In a query's first round, one replica therefore
// returns the page with its leaf hash, and the others may return only their hashes, as in get_leaf.go. An
// equal hash counts as a copy of the page. A replica with another hash is asked for its own page.
//
// In a linearizable read, a replica returns a hash only if all items of its leaf count as its votes. The equal hashes of a
// majority then prove that Paxos has chosen every item of the page.

// mayUseLeafHashes reports whether the first messages of a range read should ask for leaf hashes.
//
// Any concurrent write to the partition key changes the leaf and costs a query a second round, so queries
// miss more often than gets and have a breaker of their own. The request is only a hint: an owner without a
// usable hash returns its page in the first round. A page without records comes without a hash, so that the
// other owners cannot confirm the answer of a replica that has lost those records.
func (r *inflightRange) mayUseLeafHashes(actions []quorum.Action) bool {
	const tokenBytes = 8
	req := &r.req
	hasOneToken := len(req.Start) >= tokenBytes && bytes.HasPrefix(req.End, req.Start[:tokenBytes])
	return hasOneToken && !req.replicasDiffer && !req.Explain && !req.IncludesDead &&
		(req.Policy != causal.Linear || req.linearizable()) &&
		r.c.canCompareLeaves(r.pl, r.candidates, actions) && r.c.queryLeafBreaker.Allow(req.Bucket)
}

// compareLeafHashes resolves the held leaf hashes once a page has arrived, and returns the reads to send
// next. Holding them until then delays nothing, because they are fewer than a quorum. If the replica that
// loads the page fails or is slow, the page of its substitute serves as well.
func (r *inflightRange) compareLeafHashes() (actions []quorum.Action) {
	if len(r.replies) == 0 {
		return nil
	}
	for _, held := range r.heldLeafHashes {
		source := slices.IndexFunc(r.replies, func(a rangeAnswer) bool {
			return held.reply.LeafHash.Confirms(a.reply.LeafHash)
		})
		confirmed := source >= 0
		r.c.queryLeafBreaker.Record(r.req.Bucket, confirmed)
		r.c.metrics.RecordQueryLeafHash(confirmed)
		if !confirmed {
			actions = append(actions, quorum.Action{Kind: quorum.ReadFull, Replica: held.replica})
			continue
		}
		// The replica holds the same versions, so it could have returned this page. It keeps its own
		// watermarks, which the hash does not cover and which a merge with a third replica needs.
		page := &r.replies[source].reply
		held.reply.Items, held.reply.Skipped, held.reply.Exhausted = page.Items, page.Skipped, page.Exhausted
		actions = append(actions, r.countReply(held)...)
	}
	r.heldLeafHashes = nil
	return actions
}

// isConfirmed reports whether one replica returned a page and all others confirmed it by leaf hash.
func isConfirmed(answers []rangeAnswer) bool {
	return len(answers) > 1 &&
		!slices.ContainsFunc(answers[1:], func(a rangeAnswer) bool { return !a.reply.IsLeafHashOnly })
}

// confirmedPage returns the same Page as mergeResponses for answers that satisfy isConfirmed. It merges no
// versions, and overwrites the answers' items instead of copying them.
func confirmedPage(limit int, now causal.HLC, answers []rangeAnswer) mergedPage {
	var watermarks causal.State
	for _, a := range answers {
		watermarks.Floor = max(watermarks.Floor, a.reply.Watermarks.Floor)
		watermarks.PurgeLevel = max(watermarks.PurgeLevel, a.reply.Watermarks.PurgeLevel)
	}
	reply := &answers[0].reply
	page := Page{Items: reply.Items[:0], Done: reply.Exhausted, AsOf: now}
	for _, item := range reply.Items {
		if len(page.Items) == limit {
			page.Done = false
			break
		}
		page.LastKey = item.Key
		if !item.State.LiveAt(now) {
			page.NumDead++
			continue
		}
		page.Items = append(page.Items, RangeItem{Key: item.Key, State: item.State.WithWatermarksFrom(watermarks)})
	}
	if page.Done {
		page.LastKey = nil
	}
	return mergedPage{Page: page, isConfirmed: true}
}
