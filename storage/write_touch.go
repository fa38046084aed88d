package storage

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/starling-db/starling/causal"
)

// ErrNothingToTouch means that a TTL update (touch) has no version to update. Either the item has
// no live version, or a later request has replaced the specified versions or updated their TTL.
var ErrNothingToTouch = errors.New(
	"storage: cannot update the TTL: the item does not exist, or the specified versions have since changed")

// errTouchOvertaken rejects a touch that would undo a later write or touch (see isOvertakenTouch).
var errTouchOvertaken = fmt.Errorf("%w: the item has received another TTL since this touch was first sent; "+
	"read the item, and if the touch is still needed, send it with a new request ID", ErrRequestIDTooOld)

// updateTTL computes an item's new state for a write that changes only the TTL. It merges the
// coordinator's read result into the item, and changes the expiration time of the live versions.
// The caller must hold the latch and segments.mu.
func (s *Store) updateTTL(clock *causal.Clock, it *itemUpdate, p PutRequest) (PutResult, error) {
	state := s.mergeReadState(it, p)
	if n := len(state.Versions); n > causal.MaxVersions {
		return PutResult{}, &ItemLimitError{LimitName: "siblings", Value: int64(n), Limit: causal.MaxVersions}
	}
	after := max(state.MaxHLC(), s.watermarks.ClosedTimestamp(), p.TimestampAbove)
	h, err := s.segments.nextTimestamp(clock, after, p.Write.RequestID)
	if err != nil {
		return PutResult{}, err
	}
	if len(p.TTLUpdate.OnlyDots) > 0 && isStaleTTLUpdate(state, p.Write.RequestID, h) {
		return PutResult{}, ErrNothingToTouch
	}
	dots := p.TTLUpdate.OnlyDots
	if p.Policy == causal.AddWins {
		dots = withHiddenSiblings(state, dots)
	}
	next, v := causal.Touch(state, dots, h, p.Write.TTL)
	if v == nil {
		return PutResult{}, ErrNothingToTouch
	}
	// This comes second, because clients of all releases recover from ErrNothingToTouch by reading again.
	if isOvertakenTouch(state, &p.Write, clock.MaxOffset()) {
		return PutResult{}, errTouchOvertaken
	}
	it.new.state, it.processID = next, s.engine.processID
	return PutResult{State: next, Version: *v}, nil
}

// withHiddenSiblings returns dots plus the dot of every version in s that precedes one of them.
// Under the causal.AddWins policy, a read hides these earlier siblings, so the client cannot list
// them in a TTL update. They need the new TTL too, or they would become visible when the updated
// version expires.
func withHiddenSiblings(s causal.State, dots []causal.Dot) []causal.Dot {
	all, hidden := slices.Clone(dots), false
	for _, v := range slices.Backward(s.Versions) {
		if hidden {
			all = append(all, v.Dot)
		}
		hidden = hidden || slices.Contains(dots, v.Dot)
	}
	return all
}

// staleTTLUpdateAge is the age of a request ID above which a TTL update counts as delayed: the client
// may already have completed its call through another node. Clients wait twice this long before
// they try another node.
const staleTTLUpdateAge = 50 * time.Millisecond

// isStaleTTLUpdate reports whether a TTL update that runs at time h must be rejected. That is the case
// if its request ID is older than staleTTLUpdateAge, and the item's TTL has been updated since the ID
// was generated. The client may have completed this call through another node and then set a
// different TTL, which this delayed attempt would overwrite. If the client is still waiting
// instead, it retries with a new request ID.
func isStaleTTLUpdate(state causal.State, id causal.RequestID, h causal.HLC) bool {
	return state.LastTouched().Millis() >= id.Millis() && h.Millis()-id.Millis() > staleTTLUpdateAge.Milliseconds()
}

// isOvertakenTouch reports whether a value was written or touched with another TTL after the touch w began. Another
// attempt of w may have been acknowledged before that. Listed versions do not reveal this if the HTTP API has read
// them on behalf of a delayed request. A value with the same TTL may be the work of w's other attempt, so w proceeds.
//
// Outside linearizable buckets, a touch stores no request ID, so no lookup can recognize its late attempts.
// The store compares times instead. The timestamp in w's request ID comes from the client's clock, so a
// change counts as later only beyond the maximum clock offset.
func isOvertakenTouch(state causal.State, w *causal.Write, maxClockOffset time.Duration) bool {
	return slices.ContainsFunc(state.Versions, func(v causal.Version) bool {
		changedMillis, ttlMillis := max(v.Dot.HLC, v.Touched).Millis(), int64(0)
		if v.ExpiresAt != 0 {
			ttlMillis = v.ExpiresAt.Millis() - changedMillis
		}
		isLater := changedMillis > w.RequestID.Millis()+maxClockOffset.Milliseconds()
		return !v.Tombstone && isLater && ttlMillis != w.TTL.Milliseconds()
	})
}

// mergeReadState returns the item merged with the state that the coordinator read from the
// replicas.
func (s *Store) mergeReadState(it *itemUpdate, p PutRequest) causal.State {
	return s.mergeAndPurge(it, &MergeRequest{Key: p.Key, Policy: p.Policy, State: p.TTLUpdate.ReadState,
		Group: p.Group})
}

// hasTTLUpdate reports whether s contains v with the same or a later TTL update.
func hasTTLUpdate(s causal.State, v *causal.Version) bool {
	return slices.ContainsFunc(s.Versions, func(own causal.Version) bool {
		return own.Dot == v.Dot && own.Touched >= v.Touched
	})
}

// movesTouch reports whether a touched version has been replaced by another attempt of its write, which inherits
// the touch.
func movesTouch(before, after causal.State) bool {
	for i := range before.Versions {
		if v := &before.Versions[i]; v.Touched != 0 && !after.Has(v.Dot) {
			if winner, _ := after.FindRequest(v.RequestID); winner != nil {
				return true
			}
		}
	}
	return false
}
