package storage

import (
	"errors"

	"github.com/starling-db/starling/causal"
)

// ErrCounterRebuilding means that another owner must coordinate a write to a counter. A rebuilding
// replica may hold tallies (per-writer subtotals) that the other replicas have deleted and purged,
// and a new version would resurrect them.
var ErrCounterRebuilding = errors.New("storage: cannot write to a counter while its replica is being rebuilt")

// writeCounter is the counterpart of createVersion for a write to a counter. It creates a version
// even for a repeated request. The caller must hold the latch and segments.mu.
func (s *Store) writeCounter(clock *causal.Clock, it *itemUpdate, p PutRequest) (PutResult, error) {
	watermarks := s.watermarks.For(p.Group, p.Key.Token)
	if watermarks.Rebuilding {
		return PutResult{}, ErrCounterRebuilding
	}
	state := s.mergeBase(it, &p)
	// A reset starts from the state that the coordinator read. Ignoring p.Base is safe: if the
	// client uses session guarantees, ReadState includes the same earlier writes.
	if w := p.Write.Counter; w.Reset {
		state = s.mergeAndPurge(it, &MergeRequest{Key: p.Key, Policy: p.Policy, State: w.ReadState, Group: p.Group})
	}
	state = state.WithWatermarksFrom(watermarks.forReport())
	after := max(state.MaxHLC(), s.watermarks.ClosedTimestamp(), p.TimestampAbove)
	h, err := s.segments.nextTimestamp(clock, after, p.Write.RequestID)
	if err != nil {
		return PutResult{}, err
	}
	// Folding combines the subtotals of the writers that expired by foldCutoff into one sum. Unlike
	// purging, it discards no data, so it need not wait for the backup archive.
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
