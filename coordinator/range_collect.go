package coordinator

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/limit/hedge"
)

// collectReplies reads the page from R replicas of each owner set (see quorum.OwnerSet), and from further
// replicas if a read fails or is slow. A page says that it lacks no item, so it always requires the owners.
//
// collectReplies reports every response to quorum.Get with the same digest. Differences between the responses
// are resolved later, per item.
func (r *inflightRange) collectReplies(ctx context.Context) ([]rangeAnswer, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.sendCtx, r.answers = ctx, make(chan rangeAnswer, len(r.candidates))
	r.tally = quorum.NewGet(r.plan)
	r.replies = nil
	r.awaitedReplicas = nil
	first := r.tally.Start()
	r.usesLeafHashes = r.mayUseLeafHashes(first)
	r.send(first, firstRound)
	delay := r.hedgeDelay(first[0].Replica)
	if last := first[len(first)-1].Replica; r.plan.SlowOwners.Has(last) {
		delay = min(delay, r.hedgeDelay(last))
	}
	r.c.hedgeBudget.Earn(hedge.DefaultShare)
	hedge := time.NewTimer(delay)
	defer hedge.Stop()
	hasAskedBudget, hedgedTo := false, -1
	var stopWaiting <-chan time.Time
	limitWait := func() { // see inflightGet.limitWait
		if stopWaiting == nil {
			stopWaiting = time.After(stepWait(ctx))
		}
	}
	for {
		switch r.tally.Verdict() {
		case quorum.ReadAgreed:
			// A hedged read that wins shows a slow replica rather than saturation, so it gets its token back.
			if slices.ContainsFunc(r.replies, func(a rangeAnswer) bool { return a.replica == hedgedTo }) {
				r.c.hedgeBudget.Earn(1)
			}
			return r.replies, nil
		case quorum.ReadFailed:
			return nil, r.quorumError(ctx.Err())
		}
		if r.abortErr != nil {
			return nil, r.quorumError(nil)
		}
		select {
		case a := <-r.answers:
			actions := r.onAnswer(a)
			// Restart the hedge timer for the new reads. With no replica waiting, the timer has
			// either expired or was set for a replica that has since answered.
			if len(actions) > 0 && len(r.awaitedReplicas) == 0 {
				hedge.Reset(r.hedgeDelay(actions[0].Replica))
			}
			if len(actions) > 0 {
				limitWait()
			}
			r.send(actions, laterRound)
		case <-hedge.C:
			if len(r.awaitedReplicas) > 0 && r.c.admission.WaitingForMemory(ctx) {
				hedge.Reset(r.hedgeDelay(r.awaitedReplicas[0]))
				continue
			}
			if !hasAskedBudget && len(r.awaitedReplicas) > 0 {
				if hasAskedBudget = true; !r.mayHedge() {
					hedge.Reset(batchTimeout(ctx)) // a replica that is silent for so long is not merely busy
					continue
				}
			}
			limitWait()
			if last := r.hedge(); last >= 0 {
				hedgedTo = last
				hedge.Reset(r.hedgeDelay(last))
			}
		case <-stopWaiting:
			r.tally.StopWaiting()
		case <-ctx.Done():
			return nil, r.quorumError(ctx.Err())
		case <-r.c.closeCtx.Done():
			return nil, ErrClosed
		}
	}
}

// scanTimePerItem is the time that a replica may spend on each item of a scan before it is considered slow.
// The usual hedge delay follows the latency of point reads, which a full page always exceeds.
const scanTimePerItem = 100 * time.Microsecond

// hedgeDelay returns how long a replica may take before it is considered slow.
func (r *inflightRange) hedgeDelay(replica int) time.Duration {
	delay := r.c.hedgeDelay(r.pl, r.candidates, replica)
	if r.req.IsScan {
		delay += time.Duration(r.req.LimitItems) * scanTimePerItem
	}
	return delay
}

// rangeRound is the reason for sending range requests.
type rangeRound int

const (
	firstRound  rangeRound = iota
	laterRound             // an answer did not suffice
	hedgedRound            // an answer is overdue
)

// send sends the range request to the replica of each action. A page has no digest, so every action
// requests full states, unless a leaf hash can take the digest's place in the first round.
func (r *inflightRange) send(actions []quorum.Action, round rangeRound) {
	hedged := round == hedgedRound
	// A slow read can outlive collectReplies, whose next call replaces these values.
	ctx, answers := r.sendCtx, r.answers
	for _, a := range actions {
		to := r.candidates[a.Replica]
		request := r.request()
		request.WantsLeafHash = r.usesLeafHashes && !to.isFallback()
		request.LeafHashNeedsVotes = r.req.linearizable()
		request.LeafHashOnly = request.WantsLeafHash && round == firstRound && a.Kind == quorum.ReadDigest
		handle := r.recorder.recordSend(traceEntry{replicaIndex: uint8(a.Replica), action: actionRange, hedged: hedged})
		r.awaitedReplicas = append(r.awaitedReplicas, a.Replica)
		r.c.spawn(func() {
			reply, err := r.c.replicas.Range(ctx, to.node, request)
			if to.isFallback() { // a former owner's watermarks can outlast its items
				reply.Watermarks = reply.Watermarks.WithoutWatermarks()
			}
			answers <- rangeAnswer{a.Replica, handle, reply, err}
		})
	}
}

// onAnswer reports an answer to the quorum state machine and returns the reads to send next.
func (r *inflightRange) onAnswer(a rangeAnswer) []quorum.Action {
	if a.err == nil && !a.reply.IsLeafHashOnly && !a.reply.Exhausted && len(a.reply.Items) == 0 {
		a.err = errEmptyPage
	}
	r.awaitedReplicas = slices.DeleteFunc(r.awaitedReplicas, func(replica int) bool { return replica == a.replica })
	if a.err != nil {
		r.nodeFailures = append(r.nodeFailures, NodeFailure{r.candidates[a.replica].node.String(), a.err})
		r.recorder.recordAnswer(a.traceIndex, len(r.nodeFailures))
		if abort, ok := errors.AsType[*AbortRequestError](a.err); ok {
			r.abortErr = abort.Err
			return nil
		}
		return r.tally.MarkReadFailed(a.replica)
	}
	r.recorder.recordAnswer(a.traceIndex, 0)
	if a.reply.IsLeafHashOnly {
		r.heldLeafHashes = append(r.heldLeafHashes, a)
		return r.compareLeafHashes()
	}
	actions := r.countReply(a)
	return append(actions, r.compareLeafHashes()...)
}

// countReply counts a replica's page toward the quorum, and returns the reads to send next.
func (r *inflightRange) countReply(a rangeAnswer) []quorum.Action {
	r.replies = append(r.replies, a)
	r.readBytes = max(r.readBytes, a.reply.ReadBytes)
	r.tally.MarkBehind(a.replica, a.reply.StillStreaming, a.reply.AwaitsHints)
	return r.tally.RecordReply(a.replica, true, causal.Digest{})
}

// mayHedge reports whether a read whose hedge delay has passed may ask another replica. On a saturated node, every large
// page exceeds that delay, so hedging has a budget unless a replica is known to be in trouble.
func (r *inflightRange) mayHedge() bool {
	isSuspect := func(replica int) bool {
		node := r.candidates[replica].node
		return node != r.c.self && r.c.cluster.Health(node) != Up
	}
	return slices.ContainsFunc(r.awaitedReplicas, isSuspect) || r.c.hedgeBudget.TrySpend()
}

// hedge marks waiting replicas as slow, oldest first, until the quorum state machine returns
// additional reads, and sends those reads. It returns the last replica contacted, or -1 if no
// candidate is left.
func (r *inflightRange) hedge() int {
	for len(r.awaitedReplicas) > 0 {
		replica := r.awaitedReplicas[0]
		r.awaitedReplicas = r.awaitedReplicas[1:]
		if actions := r.tally.MarkSlow(replica); len(actions) > 0 {
			r.c.metrics.RecordHedgedRead()
			r.send(actions, hedgedRound)
			return actions[len(actions)-1].Replica
		}
	}
	return -1
}

func (r *inflightRange) quorumError(cause error) error {
	if r.abortErr != nil {
		return r.abortErr
	}
	if err := r.pl.ownersError("range", r.tally, r.nodeFailures, cause); err != nil {
		return err
	}
	return r.pl.quorumError("range", ErrTooFewResponses, r.tally, r.nodeFailures, cause)
}
