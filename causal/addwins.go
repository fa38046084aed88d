package causal

// addWinsContext returns the context of a put that has none, under the AddWins policy. It covers
// the values of s, so that repeated puts through one coordinator do not accumulate siblings.
//
// Another attempt of the put can get a different context on another coordinator. That attempt, or a
// delete of it, replaces this one by request ID, without inheriting its causal history. The context
// therefore omits the versions that must not disappear in this way: all tombstones, and the latest
// value that was requested after id.
func (s State) addWinsContext(id RequestID) Past {
	if _, retry := s.FindRequest(id); retry {
		return s.OverwriteContext(id)
	}
	kept, latest := -1, id.Millis()
	for i := range s.Versions {
		if v := &s.Versions[i]; !v.Tombstone && v.RequestID.Millis() > latest {
			kept, latest = i, v.RequestID.Millis()
		}
	}
	context := s.Context()
	for i := range s.Versions {
		if v := &s.Versions[i]; v.Tombstone || i == kept {
			// Later versions of the same actor remain covered by their request IDs.
			context = context.excluding(v.Dot, v.RequestID)
		}
	}
	return context
}
