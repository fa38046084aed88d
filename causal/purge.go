package causal

import (
	"slices"
	"time"
)

// PurgeBefore returns the highest timestamp whose tombstones and causal histories may be purged,
// given the tombstone GC threshold and the maximum clock offset. A write that a tombstone replaced
// can be retried for RetryWindow. The result lags the threshold by that window plus the offset. The
// dot of such a retry is then still below the threshold, so merges drop it even without the
// tombstone.
func PurgeBefore(gcThreshold HLC, offset time.Duration) HLC {
	ms := gcThreshold.Millis() - (RetryWindow + offset).Milliseconds() - 1
	if ms <= 0 {
		return 0
	}
	return NewHLC(ms, gcThreshold.Counter())
}

// Purge garbage-collects s. It removes tombstones and causal histories of versions up to cutoff,
// which must come from [PurgeBefore], and also those versions that expired by gcThreshold. It
// returns s and false if there is nothing to remove.
//
// A history is removed as a whole, based on its version's timestamp, because a partial history
// would no longer cover the versions that it replaced.
func Purge(s State, gcThreshold, cutoff HLC) (State, bool) {
	if cutoff == 0 ||
		!slices.ContainsFunc(s.Versions, func(v Version) bool { return v.hasGarbage(gcThreshold, cutoff) }) {
		return s, false
	}
	retained := make([]Version, 0, len(s.Versions))
	for _, v := range s.Versions {
		if v.hasGarbage(gcThreshold, cutoff) {
			if v.removable(gcThreshold, cutoff) {
				continue
			}
			v.Past, v.Paxos = Past{}, v.Paxos.withoutRequestIDs()
		}
		retained = append(retained, v)
	}
	s.Versions = retained
	if len(retained) == 0 {
		s.Versions = nil
	}
	return s, true
}

// Purge is like the function [Purge], but also supports counters. The version of a deleted counter
// cancels increments in its siblings, so a counter is removed only as a whole.
func (p Policy) Purge(s State, gcThreshold, cutoff HLC) (State, bool) {
	switch {
	case p != Counter:
		return Purge(s, gcThreshold, cutoff)
	case isPurgeableCounter(s, cutoff):
		return State{}.WithWatermarksFrom(s), true
	}
	return Purge(s, 0, cutoff) // no version has expired at time 0, so only histories are removed
}

func (v *Version) hasGarbage(gcThreshold, cutoff HLC) bool {
	return v.gcTimestamp() <= cutoff && v.transaction().Lock == nil &&
		(v.removable(gcThreshold, cutoff) || !v.Past.IsZero() || v.Paxos.hasRequestIDs())
}

// removable reports whether v can be removed entirely. That requires a tombstone or an expired
// value. The value's last TTL update must also be at or below cutoff, which ensures that the update
// has reached the backup archive.
func (v *Version) removable(gcThreshold, cutoff HLC) bool {
	return v.Tombstone || v.Expired(gcThreshold) && v.Touched <= cutoff
}

// PurgeableAt returns the earliest [PurgeBefore] cutoff that guarantees that [Purge] removes
// something from s. It returns zero if s has nothing to purge.
func (s State) PurgeableAt() HLC {
	var earliest HLC
	for i := range s.Versions {
		v := &s.Versions[i]
		at := v.gcTimestamp()
		switch {
		case v.transaction().Lock != nil:
			continue
		case v.Tombstone || !v.Past.IsZero() || v.Paxos.hasRequestIDs():
		case v.ExpiresAt != 0:
			at = max(at, v.ExpiresAt)
		default:
			continue
		}
		if earliest == 0 || at < earliest {
			earliest = at
		}
	}
	return earliest
}
