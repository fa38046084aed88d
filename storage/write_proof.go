package storage

import "github.com/starling-db/starling/causal"

// provenTimestamp returns the timestamp that a write may store, which must be above after. h is a new timestamp, and
// the caller must hold the item's latch and segments.mu.
func (s *Store) provenTimestamp(clock *causal.Clock, proof *causal.Proof, h, after causal.HLC) (causal.HLC, error) {
	// The wall clock is read after h was chosen, so that a pause in between cannot go unnoticed.
	if proof.Effect != causal.TimestampEffect || proof.Holds(clock.WallTime()) {
		return h, nil
	}
	// The latch was free during the lookup. Meanwhile, a watermark round may have closed the proven timestamp, which after
	// reflects, or its backup log segment may have been finished. Neither would ever see the write.
	if proof.Timestamp > after && !s.segments.hasFinishedBetween(proof.Timestamp, h) {
		return proof.Timestamp, nil
	}
	return 0, &causal.UnprovenError{Timestamp: h}
}

// overwrittenResult returns the result of a put or delete whose proven timestamp has lost to a version in state.
func (s *Store) overwrittenResult(it *itemUpdate, p *PutRequest, state causal.State) (_ PutResult, ok bool) {
	h := p.Write.Proof.Timestamp
	if h == 0 {
		return PutResult{}, false
	}
	if state, ok = p.Policy.Overwritten(state, h, p.Write.RequestID); !ok {
		return PutResult{}, false
	}
	_, lost := causal.Mint(p.Policy, causal.State{}, it.new.actor, h, p.Write)
	return PutResult{State: state, Version: lost, AlreadyApplied: true, Overwritten: true}, true
}
