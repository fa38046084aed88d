package storage

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// hasTouch reports whether s has the touch of v, or a later one.
func hasTouch(s causal.State, v *causal.Version) bool {
	return slices.ContainsFunc(s.Versions, func(own causal.Version) bool {
		return own.Dot == v.Dot && own.Touched >= v.Touched
	})
}

// allowTouches durably raises the directory's format before the first touched version is stored.
// Older releases would treat such a record as corrupt, so they must refuse the directory instead.
func (s *Store) allowTouches(state causal.State) error {
	if state.LastTouched() == 0 || s.dir.identity.Load().Format >= touchFormat {
		return nil
	}
	return s.dir.update(func(r *identityRecord) error {
		r.Format = max(r.Format, touchFormat)
		return nil
	})
}
