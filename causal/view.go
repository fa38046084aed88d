package causal

// View returns s as clients see it at the given time. Under AddWins and Counter, the result has at
// most one version. If the item has no value, that version is a tombstone or has expired. Under the
// other policies, the result is s itself. View fails with [ErrMalformed] if a counter cannot be
// decoded.
//
// The result must not be stored, merged or used to compute a context.
func (p Policy) View(s State, now HLC) (State, error) {
	if !p.HidesSiblings() || len(s.Versions) == 0 {
		return s, nil
	}
	newest := len(s.Versions) - 1
	if !s.LiveAt(now) {
		return State{Versions: s.Versions[newest:]}, nil
	}
	if p == Counter {
		value, err := CounterValue(s)
		if err != nil {
			return State{}, err
		}
		return State{Versions: []Version{{Dot: s.Versions[newest].Dot, Value: value.Append(nil, 10)}}}, nil
	}
	for s.Versions[newest].Tombstone || s.Versions[newest].Expired(now) {
		newest--
	}
	return State{Versions: s.Versions[newest : newest+1]}, nil
}
