package causal

import "slices"

// maxNewerSiblingsKept limits the siblings that a delayed put leaves under the AddWins policy. A
// value overtakes a put if the value was requested later but stored first. The put does not replace
// overtaking values, but it spares at most this many. See addWinsContext.
const maxNewerSiblingsKept = 16

// addWinsContext returns the causal context to use when a put arrives without one under the AddWins
// policy. id is the put's request ID. The context covers the values in s, so that repeated puts
// through one coordinator do not accumulate siblings.
//
// The context omits tombstones, and values that were requested after the put. This keeps retries
// safe. A retry on another coordinator can get a different context. The retry's version, or a
// delete of it, then replaces the first attempt's version, whose causal history is lost. If that
// history covered a delete or a later put, the first attempt would already have removed that write,
// although the retry does not replace it.
func (s State) addWinsContext(id RequestID) Past {
	if _, retry := s.FindRequest(id); retry {
		return s.OverwriteContext(id)
	}
	values := slices.DeleteFunc(slices.Clone(s.Versions), func(v Version) bool { return v.Tombstone })
	// A version vector cannot skip a dot, so the context omits all values after the first such one too.
	if i := slices.IndexFunc(values, func(v Version) bool { return v.RequestID.Millis() > id.Millis() }); i >= 0 {
		values = values[:max(i, len(values)-maxNewerSiblingsKept)]
	}
	return State{Versions: values}.Context()
}

// forAddWinsTombstones derives a second writer ID from a, to be used for tombstones under the
// AddWins policy. A version vector entry covers all earlier writes under one ID. With two IDs, a
// vector can cover a value without also covering an earlier tombstone.
func (a Actor) forAddWinsTombstones() Actor { return a ^ 1<<63 }
