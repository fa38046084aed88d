package storage

import (
	"errors"
	"slices"

	"github.com/starling-db/starling/causal"
)

// ErrNothingToTouch means that a TTL update (touch) has no version to update. Either the item has
// no live version, or a later request has replaced the specified versions.
var ErrNothingToTouch = errors.New(
	"storage: cannot update the TTL: the item does not exist, or the specified versions have since changed")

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
	dots := p.TTLUpdate.OnlyDots
	if p.Policy == causal.AddWins {
		dots = withHiddenSiblings(state, dots)
	}
	targets := touchedVersions(state, dots, h)
	if p.Lookup == causal.LookupApplied {
		result := PutResult{State: state, AlreadyApplied: true}
		if len(targets) > 0 {
			result.Version = targets[len(targets)-1]
		}
		return result, nil
	}
	if len(targets) == 0 {
		return PutResult{}, ErrNothingToTouch
	}
	if h, err = s.provenTimestamp(clock, &p.Write.Proof, h, after); err != nil {
		// On a hot item, another write or touch wins during almost every lookup, so a new timestamp would not help.
		proven := p.Write.Proof.Timestamp
		isOlder := func(v causal.Version) bool { return max(v.Dot.HLC, v.Touched) <= proven }
		if proven != 0 && !slices.ContainsFunc(targets, isOlder) {
			return PutResult{State: state, Version: targets[len(targets)-1], AlreadyApplied: true, Overwritten: true}, nil
		}
		return PutResult{}, err
	}
	next, v := causal.Touch(state, dots, h, p.Write.TTL)
	it.new.state, it.processID = next, s.engine.processID
	return PutResult{State: next, Version: *v}, nil
}

// touchedVersions returns the versions that a touch of the given dots changes at time h.
func touchedVersions(s causal.State, dots []causal.Dot, h causal.HLC) []causal.Version {
	return slices.DeleteFunc(slices.Clone(s.Versions), func(v causal.Version) bool { return !v.IsTouchedBy(dots, h) })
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
