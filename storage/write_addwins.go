package storage

import (
	"slices"

	"github.com/starling-db/starling/causal"
)

// An element is an item of a set or map (causal.AddWins). Clients do not see its siblings and
// cannot resolve them, so they must not cause a write to be rejected.

// contextToShrinkElement extends the context of w for an element that would exceed its limits. A
// put then replaces all values, which it would hide from readers anyway. A delete then replaces all
// tombstones, but still no value that it has not seen.
func contextToShrinkElement(state causal.State, w *causal.Write) causal.Past {
	sameKind := slices.DeleteFunc(slices.Clone(state.Versions), func(v causal.Version) bool {
		return v.Tombstone != w.Tombstone
	})
	return w.Context.Join(causal.State{Versions: sameKind}.Context())
}
