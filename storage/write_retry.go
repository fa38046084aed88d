package storage

import (
	"context"

	"github.com/starling-db/starling/causal"
)

// LookupRequest asks whether the replica has received a write.
type LookupRequest struct {
	Key     Key
	Policy  causal.Policy
	ID      causal.RequestID
	Attempt causal.Attempt
	// MayMark lets the store mark the ID.
	MayMark bool
	// IsTouch is set if the write is a touch, whose ID is only in the request log.
	IsTouch bool
	// MayHaveHandedOff is set if this node is a fallback, and the caller relies on LookupUnseen for a proof.
	MayHaveHandedOff bool
}

// Lookup reports whether the replica has received a write. Unless the write was replaced or may have been, it
// also marks the request ID. It returns before the fsync, for which a later read of the item waits.
func (s *Store) Lookup(ctx context.Context, r LookupRequest) (causal.Lookup, error) {
	if err := r.Key.Validate(); err != nil {
		return causal.LookupNone, err
	}
	if err := s.engine.enterOp(); err != nil {
		return causal.LookupNone, err
	}
	defer s.engine.ops.exit()
	stripe := stripeIndex(r.Key.Token)
	if err := s.engine.lockStripes(ctx, stripe); err != nil {
		return causal.LookupNone, err
	}
	defer s.engine.stripes.unlock(stripe)
	reader := pointReader{engine: s.engine, allowSummary: !r.MayMark}
	it, err := s.items.load(r.Key, reader.read)
	reader.close()
	if err != nil {
		return causal.LookupNone, err
	}
	answer, needsMark := s.answerLookup(it, &r)
	if !needsMark {
		return answer, nil
	}
	it.new.state = it.old.state.WithMarks(r.ID)
	// The write may be a delete that is meant to free a full disk, but the mark itself frees nothing.
	if err := s.items.admitItem(it, ClassRecovery); err != nil {
		return causal.LookupNone, err
	}
	_, err = s.items.writeItem(it, nil, false, true)
	return answer, err
}

func (s *Store) answerLookup(it *itemUpdate, r *LookupRequest) (answer causal.Lookup, needsMark bool) {
	state := it.old.state
	if r.IsTouch {
		return s.engine.requests.lookupTouch(it, r.ID), false
	}
	live, known := state.FindRequest(r.ID)
	if answer = causal.LookupApplied; !known {
		answer = s.engine.requests.lookup(it, r.Policy, state, r.ID)
	}
	// A write that has lost a merge is only in the log, so the owners did not learn of it when the item was handed off.
	if answer == causal.LookupUnseen && r.MayHaveHandedOff && r.Policy == causal.LastWriteWins && s.engine.requests.mayHave(it, r.ID) {
		return causal.LookupInconclusive, false
	}
	// A live version gets a second dot too, if replicas reject the first as too old.
	mayGetNewDot := answer == causal.LookupUnseen || live != nil
	switch {
	case !r.MayMark || !mayGetNewDot || state.IsMarked(r.ID):
		return answer, false
	case len(state.Marks) < r.Attempt.MarkLimit():
		return answer, true
	case r.Attempt == causal.DeclaredRetry && !known:
		// Only a declared retry is refused. A suspected one is usually just a slow first attempt, so it
		// proceeds without a mark.
		return causal.LookupTooManyMarks, false
	}
	return answer, false
}

// findUnknownRequest returns what the coordinator and its replica know about a write that is not in state.
func (s *Store) findUnknownRequest(it *itemUpdate, p *PutRequest, state causal.State) causal.Lookup {
	id := p.Write.RequestID
	local := s.engine.requests.lookup(it, p.Policy, state, id)
	if local == causal.LookupUnseen && !id.IsZero() && id.Millis() <= p.Write.Context.EvictionHorizon() {
		// The context shows evictions that this replica may have missed.
		local = s.engine.requests.lookup(it, p.Policy, causal.State{Versions: []causal.Version{{Past: p.Write.Context}}}, id)
	}
	if local != causal.LookupApplied && p.Lookup != causal.LookupNone && p.Lookup != causal.LookupInconclusive {
		return p.Lookup
	}
	return local
}

// checkAttempt returns an error if another attempt of the write may have taken effect. found is the result of
// findUnknownRequest.
func (p *PutRequest) checkAttempt(found causal.Lookup) error {
	hasAsked := p.Lookup != causal.LookupNone
	if p.Write.Attempt != causal.FirstAttempt && !hasAsked {
		return causal.ErrLookupNeeded
	}
	// A first attempt is safe at quorum, because a retry that overtook it has left marks. Only the clients of
	// a Siblings bucket expect it to be rejected anyway, which also protects weaker levels.
	if found == causal.LookupInconclusive && (hasAsked || p.Policy == causal.Siblings) {
		return ErrRequestIDEvicted
	}
	return nil
}

// withOwnMark marks the ID of a retry. If the lookup reached no owner, the mark travels with the version.
func (p *PutRequest) withOwnMark(state causal.State) causal.State {
	if p.MayMark && len(state.Marks) < p.Write.Attempt.MarkLimit() {
		return state.WithMarks(p.Write.RequestID)
	}
	return state
}
