package storage

import "github.com/starling-db/starling/causal"

// writeCounter applies an increment or a reset to a counter, and sets the item's new state. It
// creates a version even for a retry of a request that was already applied. The caller must hold
// the item's latch, and BackupChangeLog.mu for reading.
func (s *Store) writeCounter(clock *causal.Clock, it *itemUpdate, p PutRequest) (PutResult, error) {
	watermarks := s.watermarksForPut(&p)
	state := s.mergeWithBaseState(it, &p)
	// A reset cancels the increments that the coordinator read from the replicas, which are in
	// w.ReadState. Merge w.ReadState into the item instead of p.BaseState. Skipping p.BaseState is
	// safe: it holds earlier writes of the client's session, and w.ReadState includes those writes
	// too.
	if w := p.Write.Counter; w.Reset {
		state = s.mergeAndPurge(it, &MergeRequest{Key: p.Key, Policy: p.Policy, State: w.ReadState, Group: p.Group})
	}
	if err := s.watermarks.checkDerivable(clock, it, &p, state); err != nil {
		return PutResult{}, err
	}
	state = state.WithWatermarksFrom(watermarks)
	// A node that has seen the version must order its next reset after this one, so the version follows ReceivedAt.
	after := max(state.MaxHLC(), s.watermarks.ClosedTimestamp(), p.TimestampAbove, p.Write.Counter.ReceivedAt)
	h, err := s.counterTimestamp(clock, after, &p.Write)
	if err != nil {
		return PutResult{}, err
	}
	// A counter keeps one subtotal per writer. To keep it small, the write folds the subtotals
	// of the writers that expired by foldCutoff into one sum. Folding discards no data, so unlike
	// the cutoff for purging tombstones, foldCutoff need not wait for the backup archive.
	foldCutoff := causal.PurgeBefore(state.PurgeLevel, clock.MaxOffset())
	v, repeated, err := causal.WriteSharedCounter(state, it.new.actor, h, p.Write, foldCutoff)
	if err != nil {
		return PutResult{}, err
	}
	next := causal.State{Versions: []causal.Version{v}}
	if err := s.CheckLimits(state, next); err != nil {
		return PutResult{}, err
	}
	it.new.state, it.processID = next, s.engine.processID
	return PutResult{State: next, Version: v, AlreadyApplied: repeated.Has(0), RepeatedIncrements: repeated}, nil
}

// counterTimestamp returns a timestamp that is valid for the request ID of each increment in w. Folding relies
// on that: an old request must not bring in a tally of an expired writer by sharing a newer request's write.
func (s *Store) counterTimestamp(clock *causal.Clock, after causal.HLC, w *causal.Write) (causal.HLC, error) {
	oldest := w.RequestID
	for i := range w.Counter.Others {
		id := w.Counter.Others[i].RequestID
		after = max(after, justBefore(id))
		if id.Millis() < oldest.Millis() {
			oldest = id
		}
	}
	return s.segments.nextTimestamp(clock, max(after, justBefore(w.RequestID)), oldest)
}
