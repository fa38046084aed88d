package coordinator

import (
	"context"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/limit/hedge"
	"github.com/starling-db/starling/ring"
)

// GetBatchRequest is a read of many items in one bucket. Its settings are those of GetRequest.
type GetBatchRequest struct {
	Bucket uint64        // bucket ID
	Group  int           // the bucket's replication group
	R      int           // read consistency level
	Policy causal.Policy // the bucket's conflict policy
	Items  []causal.ItemKey
	// MayHedge lets the batch give up on a slow owner after the hedge delay. That pays only if the items are cheap to
	// handle singly.
	MayHedge bool
}

// GetBatchResult is the result of one read in a batch.
type GetBatchResult struct {
	// OK is true if a read quorum agreed on the item. Otherwise the caller must read it with Get.
	OK bool
	GetResult
}

// GetBatch reads many items and returns one result per item. It reads the states from the local
// replica and compares them with digests from enough other owners to form a read quorum. Each of
// those owners receives a single message that covers all of its items, and a second one for the items
// that its leaf hashes did not confirm (see get_leaf.go).
//
// In a linearizable bucket, a digest covers the ballot, and matches no other unless the copy counts as a vote. The equal
// digests of a majority therefore prove that Paxos has chosen the state.
func (c *Coordinator) GetBatch(ctx context.Context, req GetBatchRequest) []GetBatchResult {
	results := make([]GetBatchResult, len(req.Items))
	placer := c.newBatchPlacer(BatchSettings{Bucket: req.Bucket, Group: req.Group, Policy: req.Policy})
	if placer == nil || c.beginRequest() != nil {
		return results
	}
	defer c.runningWork.Done()
	b := &inflightBatchGet{c: c, placer: placer, readLevel: req.R, mayHedge: req.MayHedge}
	for i, item := range req.Items {
		b.add(i, item)
	}
	ctx, cancel := context.WithTimeout(ctx, batchTimeout(ctx))
	defer cancel()
	first := placer.settings
	first.WantsLeafHashes = b.mayUseLeafHashes()
	answers := b.requestDigests(ctx, first)
	local, ok := b.readLocal(ctx, first)
	if !ok {
		return results
	}
	if b.messages = b.compareDigests(ctx, answers, local); len(b.messages) > 0 {
		b.compareDigests(ctx, b.requestDigests(ctx, placer.settings), local)
	}
	now := c.clock.Peek()
	for i, item := range b.items {
		isCaughtUp := !local[i].AwaitsHints || item.hasCaughtUpOwner // otherwise Get asks further owners
		if req.Policy == causal.Linear && !local[i].isFinal(now, len(item.plan.remoteOwners) > 0) {
			continue
		}
		if local[i].OK && item.numMatchingDigests == len(item.plan.remoteOwners) && isCaughtUp {
			results[item.index] = GetBatchResult{
				OK: true, GetResult: GetResult{State: local[i].State, AsOf: now, Count: item.plan.quorumCount},
			}
		}
	}
	return results
}

// isFinal reports whether a local copy of a linearizable item can be returned as it is. A copy without a vote has a salted
// digest, which needs a check only if it is not compared with those of other owners.
func (r *BatchReadReply) isFinal(now causal.HLC, isCompared bool) bool {
	return !needsPaxosRead(r.State, now) && (isCompared || r.Digest == r.State.Digest())
}

// inflightBatchGet holds the state of one GetBatch call.
type inflightBatchGet struct {
	c      *Coordinator
	placer *batchPlacer // finds each item's owners
	// readLevel is the read consistency level, GetBatchRequest.R.
	readLevel int
	// plans[i] names the owners to read for the items with placement placer.placements[i]. It is
	// nil if those items must be read with Get instead.
	plans    []*batchReadPlan
	items    []batchGetItem   // the requested items that qualify for batching
	keys     []causal.ItemKey // keys[i] is the key of items[i]
	messages []*digestMessage // one digest request per remote owner
	// mayHedge is GetBatchRequest.MayHedge, unless the read level needs all owners.
	mayHedge bool
}

// batchReadPlan names the owners that form a read quorum together with this node.
type batchReadPlan struct {
	remoteOwners []ring.NodeID
	quorumCount  quorum.Count // reply counts to report if all of these owners agree
}

// batchGetItem tracks the read of one item in a GetBatch call.
type batchGetItem struct {
	index              int            // position in GetBatchRequest.Items
	plan               *batchReadPlan // the owners that must confirm the local state
	numMatchingDigests int            // remote owners whose digest equals the local one
	hasCaughtUpOwner   bool           // one of those owners awaits no hints
}

// digestMessage is a request to one owner for the digests of several items.
type digestMessage struct {
	owner       ring.NodeID      // the owner to read from
	itemIndexes []int            // indexes in inflightBatchGet.items
	digests     []BatchReadReply // the answer, parallel to itemIndexes; nil if the request failed
}

// add adds an item to the batch, unless the item must be read with Get. index is the item's
// position in GetBatchRequest.Items.
func (b *inflightBatchGet) add(index int, key causal.ItemKey) {
	at := b.placer.placementIndexFor(ring.TokenOf(key.Bucket, key.Partition))
	if at == len(b.plans) {
		b.plans = append(b.plans, b.plan(b.placer.placements[at]))
	}
	plan := b.plans[at]
	if plan == nil {
		return
	}
	for _, owner := range plan.remoteOwners {
		at := slices.IndexFunc(b.messages, func(m *digestMessage) bool { return m.owner == owner })
		if at < 0 {
			at, b.messages = len(b.messages), append(b.messages, &digestMessage{owner: owner})
		}
		b.messages[at].itemIndexes = append(b.messages[at].itemIndexes, len(b.items))
	}
	b.items, b.keys = append(b.items, batchGetItem{index: index, plan: plan}), append(b.keys, key)
}

// plan chooses the replicas to read for the items with placement pl. To make the same choice as
// Get, it runs a quorum.Get with simulated replies that all agree. It returns nil unless the full
// state would come from this node and only digests from the others.
func (b *inflightBatchGet) plan(pl *placement) *batchReadPlan {
	if !b.placer.canBatch(pl) {
		return nil
	}
	candidates, quorumPlan, err := b.c.planRead("get", pl, b.readLevel, true, quorum.OwnersRequired)
	if err != nil {
		return nil
	}
	tally, plan := quorum.NewGet(quorumPlan), &batchReadPlan{}
	for _, action := range tally.Start() {
		node, full := candidates[action.Replica].node, action.Kind == quorum.ReadFull
		if full != (node == b.c.self) {
			return nil
		}
		if !full {
			plan.remoteOwners = append(plan.remoteOwners, node)
		}
		tally.RecordReply(action.Replica, full, causal.Digest{})
	}
	if tally.Verdict() != quorum.ReadAgreed {
		return nil
	}
	b.mayHedge = b.mayHedge && 1+len(plan.remoteOwners) < pl.numOwners
	plan.quorumCount = pl.quorumCountToReport(tally.WorstSetProgress(), tally.ProgressForSet)
	return plan
}

// mayUseLeafHashes reports whether the first messages should ask for leaf hashes.
func (b *inflightBatchGet) mayUseLeafHashes() bool {
	isDistant := func(m *digestMessage) bool { return b.c.isDistant(b.placer.epoch, m.owner) }
	if len(b.messages) == 0 || b.placer.settings.Policy == causal.Linear || slices.ContainsFunc(b.messages, isDistant) {
		return false
	}
	return b.c.leafBreaker.Allow(b.placer.settings.Bucket)
}

// requestDigests sends the messages. The returned channel receives each one when it is answered.
func (b *inflightBatchGet) requestDigests(ctx context.Context, settings BatchSettings) <-chan *digestMessage {
	answers, msgCtx := make(chan *digestMessage, len(b.messages)), b.c.messageContext(ctx)
	for _, m := range b.messages {
		keys := make([]causal.ItemKey, len(m.itemIndexes))
		for i, item := range m.itemIndexes {
			keys[i] = b.keys[item]
		}
		b.c.batchReplicas.ReadDigests(msgCtx, m.owner, settings, keys,
			func(digests []BatchReadReply, err error) {
				if err == nil {
					m.digests = digests
				}
				answers <- m
			})
	}
	return answers
}

// readLocal reads the items from the local replica. It gives up when ctx ends, even if the disk has
// stalled, so that Get can read from the other owners.
func (b *inflightBatchGet) readLocal(ctx context.Context, settings BatchSettings) (_ []BatchReadReply, ok bool) {
	done := make(chan []BatchReadReply, 1)
	b.c.spawn(func() { done <- b.c.batchReplicas.ReadLocalBatch(ctx, settings, b.keys) })
	select {
	case reads := <-done:
		return reads, true
	case <-ctx.Done():
		return nil, false
	}
}

// compareDigests counts, for each item, the remote owners that confirm the local state. When all owners
// have answered, it returns the messages for a second round. It returns none if ctx ends first, or if an
// owner is slow, so that Get can read that owner's items from others.
func (b *inflightBatchGet) compareDigests(
	ctx context.Context, answers <-chan *digestMessage, local []BatchReadReply,
) (again []*digestMessage) {
	b.c.hedgeBudget.Earn(hedge.DefaultShare)
	slow := time.NewTimer(b.hedgeDelay())
	defer slow.Stop()
	for numPending := len(b.messages); numPending > 0; {
		select {
		case <-slow.C:
			if b.mayHedge && len(answers) < numPending && b.c.hedgeBudget.TrySpend() {
				return nil
			}
		case m := <-answers:
			numPending--
			if unconfirmed := b.compareAnswer(m, local); len(unconfirmed) > 0 {
				again = append(again, &digestMessage{owner: m.owner, itemIndexes: unconfirmed})
			}
		case <-ctx.Done():
			return nil
		case <-b.c.closeCtx.Done():
			return nil
		}
	}
	return again
}

// hedgeDelay returns how long the owners may take to answer the messages before one is considered slow.
func (b *inflightBatchGet) hedgeDelay() (delay time.Duration) {
	for _, m := range b.messages {
		forItems := time.Duration(len(m.itemIndexes)) * scanTimePerItem
		delay = max(delay, b.c.cluster.HedgeDelay(m.owner)+b.c.crossDCAllowance(b.placer.epoch, m.owner)+forItems)
	}
	return delay
}

// compareAnswer counts one owner's confirmations, and returns the items whose leaf hashes differ.
func (b *inflightBatchGet) compareAnswer(m *digestMessage, local []BatchReadReply) (unconfirmed []int) {
	for i := range m.digests {
		item, remote := m.itemIndexes[i], &m.digests[i]
		if !remote.OK || !local[item].OK {
			continue
		}
		confirmed := remote.Digest == local[item].Digest
		if remote.IsLeafHashOnly {
			confirmed = remote.LeafHash.Confirms(local[item].LeafHash)
			b.c.recordLeafHash(b.placer.settings.Bucket, confirmed)
		}
		if confirmed {
			b.items[item].numMatchingDigests++
			b.items[item].hasCaughtUpOwner = b.items[item].hasCaughtUpOwner || !remote.AwaitsHints
		} else if remote.IsLeafHashOnly {
			unconfirmed = append(unconfirmed, item)
		}
	}
	return unconfirmed
}
