package causal

import "slices"

// maxOvertakingValues limits how many values a delayed put leaves in place as siblings under the
// AddWins policy. A value overtakes a put if it was requested after the put but stored before it.
// See addWinsContext.
const maxOvertakingValues = 16

// addWinsContext returns the causal context to use when a put arrives without one under the AddWins
// policy. id is the put's request ID. The context covers the values in s, so that repeated puts
// through one coordinator do not accumulate siblings.
//
// The context omits tombstones, and values that were requested after the put. The reason is that a
// retry of the put can get a different context on another coordinator. The retry's version (or a
// delete of that version) replaces this attempt's version by request ID, but does not inherit its
// causal history. That merge must not undo other writes.
func (s State) addWinsContext(id RequestID) Past {
	if _, retry := s.FindRequest(id); retry {
		return s.OverwriteContext(id)
	}
	values := slices.DeleteFunc(slices.Clone(s.Versions), func(v Version) bool { return v.Tombstone })
	// A version vector entry covers all earlier dots of its writer, so it cannot skip a value. The
	// context therefore ends before the first value that must be omitted.
	if i := slices.IndexFunc(values, func(v Version) bool { return v.RequestID.Millis() > id.Millis() }); i >= 0 {
		values = values[:max(i, len(values)-maxOvertakingValues)]
	}
	return State{Versions: values}.Context()
}

// forAddWinsTombstones derives a second writer ID from a, to be used for tombstones under the
// AddWins policy. A version vector entry covers all earlier writes under one ID. With two IDs, a
// vector can cover a value without also covering an earlier tombstone.
func (a Actor) forAddWinsTombstones() Actor { return a ^ 1<<63 }
