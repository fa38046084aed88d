package coordinator

import (
	"errors"
	"math/bits"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/protocol/register"
)

// This file evaluates the changes of a Paxos round and builds their results.

// evaluateBatch evaluates the round's writes in order, each against the state that the previous one
// produced. Paxos commits them as one value, so evaluateBatch returns the final state and one
// decision for all: the highest by decisionRank. It ignores the isRetry argument of
// register.Evaluator, because each write tracks its own earlier attempts.
func (r *paxosRound) evaluateBatch(base causal.State, _, _ bool) (register.Decision, causal.State) {
	state, batchDecision := base.WithoutWatermarks(), register.AlreadyApplied
	patchedBytes := 0
	for _, w := range r.waiters {
		if w.isRetracting = w.req.Patch != nil && w.numProposals == 0 && patchedBytes >= maxPatchedBytes; w.isRetracting {
			w.evaluation, w.err = evaluation{decision: register.AlreadyApplied, state: state}, nil
			continue
		}
		var now causal.HLC
		after := max(state.MaxHLC(), causal.NewHLC(w.req.Write.RequestID.Millis(), 0))
		now, w.err = r.c.clock.NowAfterContext(w.ctx, after)
		if w.err != nil {
			w.evaluation = evaluation{decision: register.AlreadyApplied, state: state}
			continue
		}
		w.dot = causal.Dot{Actor: causal.Actor(r.c.ballots.proposerID), HLC: now}
		if r.c.streamOf != nil && w.req.TxnStep.Kind != LockForCheck {
			w.req.stream = r.c.streamOf(w.req.Item)
		}
		w.evaluation = w.req.evaluate(state, w.dot, w.req.IsRetry || w.numProposals > 0)
		if w.wasRetracted && w.decision == register.Refuse { // record the rejection; see wasProposed
			w.evaluation = w.req.evaluate(state, w.dot, true)
		}
		if w.isRetracting = w.mustRetract(); w.isRetracting {
			// The zero ID records nothing, but even an item without a version gets a state that can be accepted.
			w.evaluation = evaluation{
				decision: register.RecordRefusal, state: causal.RecordRejection(state, w.dot, causal.RequestID{}),
			}
		}
		if w.decision == register.Apply {
			if w.err = r.checkFits(w, state); w.err != nil {
				w.evaluation = evaluation{decision: register.AlreadyApplied, state: state}
				continue
			}
		}
		if w.req.IsRetry && (w.decision == register.Apply || w.decision == register.RecordRefusal) {
			w.state = w.state.MarkRetried(w.req.Write.RequestID)
		}
		if state = w.state; w.req.Patch != nil && w.decision == register.Apply {
			patchedBytes += state.ValueBytes()
		}
		if decisionRank(w.decision) > decisionRank(batchDecision) {
			batchDecision = w.decision
		}
	}
	for _, w := range r.waiters {
		w.requestIDExpired = w.requestIDExpired || w.losesRejectionIn(state)
	}
	return batchDecision, state
}

// wasProposed reports whether this node has ever proposed w. The backup log then has that proposal, and a restore
// omits it only if a later state records its rejection. Any other failure of w must have an unknown outcome.
func (w *changeWaiter) wasProposed() bool { return w.numProposals > 0 || w.wasRetracted }

// losesRejectionIn reports whether the state to propose has already evicted a rejection that a restore may need.
func (w *changeWaiter) losesRejectionIn(state causal.State) bool {
	return w.decision == register.RecordRefusal && !w.isRetracting && w.req.TxnStep.Kind == NoTransactionStep &&
		(w.req.IsRetry || w.wasProposed()) && state.LookupRequest(w.req.Write.RequestID, w.dot.HLC, true) == causal.RequestEvicted
}

// mustRetract reports whether w, which was just evaluated, must not be proposed again yet.
//
// A competing coordinator may complete any proposal that an owner has accepted, and then overwrite it. With two
// proposals outstanding, this node could not tell which of their values the write produced. It therefore first
// commits a state without the write. Every later state derives from that one, so the earlier proposal can no
// longer be chosen, and the write starts over.
func (w *changeWaiter) mustRetract() bool {
	return w.req.DerivesValue() && w.req.TxnStep.Kind == NoTransactionStep && !w.req.IsRetry && w.numProposals > 0 &&
		(w.decision == register.Apply || w.decision == register.RecordRefusal)
}

// checkFits returns an error if the result of applying w to base exceeds the size limit, the disks or
// the bucket's quota.
func (r *paxosRound) checkFits(w *changeWaiter, base causal.State) error {
	if err := r.c.localReplica.CheckSize(base, w.state); err != nil {
		return err
	}
	if r.pl.needsFullOwners() && !r.c.mayUseReserve(w, base.ValueBytes()) {
		return ErrReplicasFull
	}
	return r.c.checkChangeQuota(w, base)
}

// decisionRank orders decisions by the work that they require. Apply and RecordRefusal need the
// owners to accept a new value. Refuse needs a majority that voted for the current value.
// AlreadyApplied and AlreadyRefused, the decisions for duplicate requests, need neither.
func decisionRank(r register.Decision) int {
	return [...]int{
		register.AlreadyApplied: 0, register.AlreadyRefused: 1, register.Refuse: 2, register.RecordRefusal: 3,
		register.Apply: 4,
	}[r]
}

// completeWaiters reports the result to the caller of every change in the batch after a successful
// attempt.
func (r *paxosRound) completeWaiters(step register.Step[causal.State]) {
	accepted := r.lastMessage.Kind == register.Accept
	if accepted {
		r.hints.markChosen()
		r.c.localReplica.RecordProposalOutcome(r.hints.item, r.lastMessage.Ballot, true)
		r.c.metrics.RecordPaxosRound(r.numBroadcasts == 1)
	}
	if l := step.Prepared; l != nil {
		if accepted {
			l.Value = r.lastMessage.Value
		}
		r.c.ballots.observe(l.Ballot.Number)
		r.c.preparedBallots.put(r.itemKey, l)
	}
	agreed := quorum.Count{
		Required: r.pl.majoritySize(), Received: bits.OnesCount(uint(r.grantingOwners)), Live: r.pl.numLive(true),
	}
	for _, w := range r.waiters {
		if w.requestIDExpired && w.err == nil {
			w.err = ErrRequestIDExpired
		}
		switch {
		case w.isRetracting:
			w.numProposals, w.wasRetracted = 0, w.wasProposed()
			r.c.enqueueChange(w, nil)
		case w.err == nil && w.reason == LockedByOtherTxn && w.req.TxnStep.Kind == NoTransactionStep:
			var unknown error
			if w.wasProposed() {
				unknown = r.errorFor(w, ErrTransactionConflict)
			}
			r.c.spawn(func() { r.c.requeueAfterUnlock(w, unknown) })
		case w.err == nil:
			if accepted {
				w.state = w.state.WithBallot(r.lastMessage.Ballot)
			}
			result := w.result()
			result.Trace = r.recorder.trace(w.ctx, r.c, r.pl, agreed, w.req.Explain)
			w.done(result, nil)
		case w.wasProposed(): // an earlier proposal may still take effect
			w.done(ChangeResult{}, r.errorFor(w, w.err))
		default:
			w.done(ChangeResult{}, w.err)
		}
	}
	r.waiters = nil
}

// restoreProposedResult corrects the result of a write that looks like a duplicate of itself. That
// happens if a competing coordinator commits this node's Paxos proposal: this node's next attempt
// then finds the request ID already recorded. restoreProposedResult restores the result that was
// computed for the proposal.
//
// Restoring is safe only if the request was proposed exactly once. A second proposal, by this node
// or by a retry on another node, could have applied the write to a different value. If there may
// have been a second proposal, the result reports the stored version instead.
func (w *changeWaiter) restoreProposedResult() {
	asProposed := w.decision == register.AlreadyRefused && w.proposedEvaluation.decision == register.RecordRefusal ||
		w.decision == register.AlreadyApplied && w.proposedEvaluation.decision == register.Apply
	switch {
	case w.numProposals == 0 || w.req.IsRetry:
	case w.numProposals == 1 && asProposed && !w.state.MaybeRetried(w.req.Write.RequestID):
		w.evaluation = w.proposedEvaluation
		w.state = w.state.WithBallot(w.proposedBallot)
	case w.decision == register.AlreadyApplied && w.wroteLatestVersion():
		w.decision = register.Apply
	}
}

// wroteLatestVersion reports whether the item's latest version is the one that w's request wrote.
// Comparing request IDs is not enough, because the tombstone that replaces an expired value
// inherits the value's request ID.
func (w *changeWaiter) wroteLatestVersion() bool {
	vs := w.state.Versions
	return len(vs) > 0 && vs[0].RequestID == w.req.Write.RequestID && vs[0].Tombstone == w.req.Write.Tombstone
}

// result builds the reply to the write after its Paxos round has succeeded.
func (w *changeWaiter) result() ChangeResult {
	w.restoreProposedResult()
	out := ChangeResult{
		RefusalReason: w.reason, IsDuplicate: w.decision == register.AlreadyApplied ||
			w.decision == register.AlreadyRefused,
		State: w.state, AsOf: w.dot.HLC,
	}
	if w.reason == NotRefused && w.wroteLatestVersion() {
		out.Dot = w.state.Versions[0].Dot
	}
	return out
}

// failWaiters fails the given writes and removes them from the Paxos round. cause may be nil.
func (r *paxosRound) failWaiters(waiters []*changeWaiter, cause error) {
	for _, w := range waiters {
		w.done(ChangeResult{}, r.errorFor(w, cause))
	}
	r.waiters = withoutWaiters(r.waiters, waiters)
}

// failIfMajorityCannotAccept fails the round and returns true if err is a CannotAcceptProposalError and the
// remaining owners cannot form a majority.
//
// If a proposal is in flight, it first waits for the outstanding votes, to learn whether all owners
// failed to store the proposal. If so, a change that was proposed only this once had no effect, and
// gets a definite error instead of an unknown outcome.
func (r *paxosRound) failIfMajorityCannotAccept(err error, deadline time.Time) bool {
	able := func(replica int) bool { return !r.cannotAcceptOwners.Has(replica) }
	unable, isUnable := errors.AsType[*CannotAcceptProposalError](err)
	if !isUnable || r.pl.isMajority(able) {
		return false
	}
	allUnable := func() bool { return r.cannotAcceptOwners == 1<<r.pl.numOwners-1 }
	for r.lastMessage.Kind == register.Accept && r.grantingOwners == 0 && !allUnable() {
		v, ok := r.awaitVote(r.votes, deadline)
		if !ok {
			break
		}
		if r.recordVote(v); !r.cannotAcceptOwners.Has(v.replica) {
			break
		}
	}
	if r.lastMessage.Kind == register.Accept && allUnable() {
		r.c.localReplica.RecordProposalOutcome(r.hints.item, r.lastMessage.Ballot, false)
	}
	for _, w := range r.waiters {
		if w.numProposals == 1 && r.lastMessage.Kind == register.Accept && w.proposedBallot == r.lastMessage.Ballot &&
			allUnable() {
			w.numProposals = 0
		}
	}
	r.failWaiters(r.waiters, unable)
	return true
}

// errorFor returns the error for a change that failed with cause. The outcome is unknown if the
// change was ever proposed.
func (r *paxosRound) errorFor(w *changeWaiter, cause error) error {
	if !w.wasProposed() && (errors.Is(cause, ErrClosed) || errors.Is(cause, ErrNotCoordinator)) {
		return cause
	}
	if unable, isUnable := errors.AsType[*CannotAcceptProposalError](cause); isUnable && !w.wasProposed() {
		return unable.Err
	}
	failed := &QuorumError{Op: "change", Kind: ErrTooFewLiveReplicas, Count: r.quorumCountForError(),
		Causes: slices.Clone(r.nodeFailures), Err: cause}
	if w.wasProposed() {
		failed.Kind = ErrOutcomeUnknown
	}
	return failed
}

// quorumCountForError returns the vote counts of the last Paxos message, for use in errors. If a
// majority granted the message, only Live is set.
func (r *paxosRound) quorumCountForError() (count quorum.Count) {
	count.Live = r.pl.numLive(true)
	granted := r.grantingOwners
	if granted == 0 {
		granted = r.prevGrantingOwners
	}
	if shortfalls := r.pl.majorityShortfalls(granted.Has); len(shortfalls) > 0 {
		count.Required, count.Received = shortfalls[0][0], shortfalls[0][1]
	}
	return count
}

// recordVote records an owner's vote for error reporting and for choosing the next ballot.
func (r *paxosRound) recordVote(v vote) {
	r.recorder.recordVote(v)
	if v.answer.Granted {
		r.grantingOwners = r.grantingOwners.With(v.replica)
	}
	if _, unable := errors.AsType[*CannotAcceptProposalError](v.err); unable {
		r.cannotAcceptOwners = r.cannotAcceptOwners.With(v.replica)
	}
	id := r.pl.nodes[v.replica]
	if r.highestBallotByOwner[id] == failedVoteSentinel {
		r.highestBallotByOwner[id] = 0
	}
	if r.highestBallotByOwner[id] = max(r.highestBallotByOwner[id], v.answer.Promised.Number,
		v.answer.Accepted.Number); v.err != nil {
		r.highestBallotByOwner[id] = failedVoteSentinel
	}
	if v.err == nil && len(r.nodeFailures) == 0 {
		return
	}
	node := id.String()
	r.nodeFailures = slices.DeleteFunc(r.nodeFailures, func(c NodeFailure) bool { return c.Node == node })
	if v.err != nil {
		r.nodeFailures = append(r.nodeFailures, NodeFailure{node, v.err})
	}
}
