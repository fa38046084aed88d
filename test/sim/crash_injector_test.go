package sim

import (
	"slices"
	"sync"
)

// The two ways to crash just before a sync: a power failure loses the unsynced writes, whereas a
// process kill keeps them.
const unsyncedLost, unsyncedKept = "lost", "kept"

// crashInjector counts protocol steps and crashes nodes at selected ones.
type crashInjector struct {
	c *cluster
	// onCrash is called after a node has crashed.
	onCrash func(node int)

	mu             sync.Mutex
	armed          bool
	pendingCrashes []crashPoint // crash points not yet reached
	stepCounts     map[crashPoint]int
	seenSteps      []crashPoint // all steps reached, in order
}

// recordStep records a step and crashes the node if the step is a pending crash point.
func (k *crashInjector) recordStep(at crashPoint, node int) {
	k.mu.Lock()
	if !k.armed {
		k.mu.Unlock()
		return
	}
	k.stepCounts[at]++
	at.occurrence = k.stepCounts[at]
	k.seenSteps = append(k.seenSteps, at)
	i := slices.Index(k.pendingCrashes, at)
	if i >= 0 {
		k.pendingCrashes = slices.Delete(k.pendingCrashes, i, i+1)
	}
	k.mu.Unlock()
	if i < 0 {
		return
	}
	k.c.trace.add(hostID(node), "crashes at step %v", at)
	keep := 0
	if at.victim == unsyncedKept {
		keep = 100
	}
	if k.c.crash(node, keep) {
		k.onCrash(node)
	}
}

func (k *crashInjector) setArmed(armed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.armed = armed
}

// sawStep reports whether a step of the given kind has occurred.
func (k *crashInjector) sawStep(kind string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.seenSteps, func(s crashPoint) bool { return s.kind == kind })
}

// unreachedCrashes returns the crash points that were not reached.
func (k *crashInjector) unreachedCrashes() []crashPoint {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.pendingCrashes)
}
