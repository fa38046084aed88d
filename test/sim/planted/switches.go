package planted

// switchesSource is the source of the package that the edits call. The package exists only in
// builds with the overlay.
const switchesSource = `// Package planted reports which planted bug is enabled.
package planted

import (
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"time"
)

var enabled = os.Getenv("` + BugVariable + `")

// Is reports whether the named bug is enabled.
func Is(name string) bool { return enabled == name }

// IgnoresInvariants reports whether a run continues after it violates an invariant.
func IgnoresInvariants() bool { return enabled != "" && os.Getenv("STARLING_PLANTED_INVARIANTS") == "" }

// Timer returns a channel that fires after 10 seconds if the named bug is enabled, and nil otherwise.
func Timer(name string) <-chan time.Time {
	if enabled != name {
		return nil
	}
	return time.After(10 * time.Second)
}

// OneIn returns true with probability 1/n if the named bug is enabled, and false otherwise.
func OneIn(name string, n int) bool { return enabled == name && rand.IntN(n) == 0 }

type epochKey struct {
	node   any
	number uint64
}

var epochs sync.Map

// SaveEpoch records a ring epoch that a node has used, if compare-owner-sets is enabled.
func SaveEpoch(node any, number uint64, epoch any) {
	if enabled == "compare-owner-sets" {
		epochs.Store(epochKey{node, number}, epoch)
	}
}

// SavedEpoch returns the epoch recorded by SaveEpoch, or nil.
func SavedEpoch(node any, number uint64) any {
	epoch, _ := epochs.Load(epochKey{node, number})
	return epoch
}

// SameSet reports whether two slices without duplicates have the same elements.
func SameSet[T comparable](a, b []T) bool {
	for _, x := range a {
		if !slices.Contains(b, x) {
			return false
		}
	}
	return len(a) == len(b)
}

type actorKey struct {
	store any
	item  string
}

var actors sync.Map

// SaveActor records an item's actor in a store, if keep-actor-after-drop is enabled.
func SaveActor(store any, item string, actor uint64) {
	if enabled == "keep-actor-after-drop" {
		actors.Store(actorKey{store, item}, actor)
	}
}

// SavedActor returns the actor recorded by SaveActor, or zero.
func SavedActor(store any, item string) uint64 {
	actor, _ := actors.Load(actorKey{store, item})
	n, _ := actor.(uint64)
	return n
}
`
