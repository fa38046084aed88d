package causal

import "slices"

// maxOvertakingValues limits the values that a put keeps as siblings because they overtook it.
const maxOvertakingValues = 16

// addWinsContext returns the context of a put that has none, under the AddWins policy. It covers
// the values of s, so that repeated puts through one coordinator do not accumulate siblings.
//
// Another attempt of the put can get a different context on another coordinator. That attempt, or a
// delete of it, replaces this one by request ID, without inheriting its causal history. The context
// therefore omits the versions that must not disappear in this way: tombstones, and values that were
// requested after id.
func (s State) addWinsContext(id RequestID) Past {
	if _, retry := s.FindRequest(id); retry {
		return s.OverwriteContext(id)
	}
	values := slices.DeleteFunc(slices.Clone(s.Versions), func(v Version) bool { return v.Tombstone })
	// A version vector cannot skip a dot, so the context ends before the first value that it omits.
	if i := slices.IndexFunc(values, func(v Version) bool { return v.RequestID.Millis() > id.Millis() }); i >= 0 {
		values = values[:max(i, len(values)-maxOvertakingValues)]
	}
	return State{Versions: values}.Context()
}

// forAddWinsTombstones returns the actor under which a creates tombstones in merge buckets. The
// separate actor lets a version vector cover a value without covering an earlier tombstone.
func (a Actor) forAddWinsTombstones() Actor { return a ^ 1<<63 }
