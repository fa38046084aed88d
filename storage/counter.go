package storage

import "github.com/starling-db/starling/causal"

// writeCounter is the counterpart of createVersion for a write to a counter. It creates a version
// even for a repeated request. The caller must hold the latch and segments.mu.
func (s *Store) writeCounter(clock *causal.Clock, it *itemUpdate, p PutRequest) (PutResult, error) {
	state := it.old.state
	if w := p.Write.Counter; w.Reset {
		state = s.mergeAndPurge(it, &MergeRequest{Key: p.Key, Policy: p.Policy, State: w.ReadState, Group: p.Group})
	}
	state = state.WithWatermarksFrom(s.watermarks.For(p.Group, p.Key.Token).forReport())
	after := max(state.MaxHLC(), s.watermarks.ClosedTimestamp(), p.TimestampAbove)
	h, err := s.segments.nextTimestamp(clock, after, p.Write.RequestID)
	if err != nil {
		return PutResult{}, err
	}
	// Folding discards no increment, so unlike purging it need not wait for the backup archive.
	foldCutoff := causal.PurgeBefore(state.PurgeLevel, clock.MaxOffset())
	v, repeated, err := causal.WriteCounter(state, it.new.actor, h, p.Write, foldCutoff)
	if err != nil {
		return PutResult{}, err
	}
	next := causal.State{Versions: []causal.Version{v}}
	if err := s.CheckLimits(state, next); err != nil {
		return PutResult{}, err
	}
	it.new.state, it.processID = next, s.engine.processID
	return PutResult{State: next, Version: v, AlreadyApplied: repeated}, nil
}
