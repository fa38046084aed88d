package sim

import (
	"slices"
	"sync"
)

// The two ways to crash just before a sync: a power failure loses the unsynced writes, whereas a
// process kill keeps them.
const lost, kept = "lost", "kept"

// killer counts protocol steps and crashes nodes at selected ones.
type killer struct {
	c *cluster
	// ended is called after a node has crashed.
	ended func(node int)

	mu    sync.Mutex
	armed bool
	todo  []step // crash points not yet reached
	count map[step]int
	seen  []step // all steps reached, in order
}

// pass records a step and crashes the node if the step is a pending crash point.
func (k *killer) pass(at step, node int) {
	k.mu.Lock()
	if !k.armed {
		k.mu.Unlock()
		return
	}
	k.count[at]++
	at.n = k.count[at]
	k.seen = append(k.seen, at)
	i := slices.Index(k.todo, at)
	if i >= 0 {
		k.todo = slices.Delete(k.todo, i, i+1)
	}
	k.mu.Unlock()
	if i < 0 {
		return
	}
	k.c.trace.add(hostID(node), "crashes at step %v", at)
	keep := 0
	if at.victim == kept {
		keep = 100
	}
	if k.c.crash(node, keep) {
		k.ended(node)
	}
}

func (k *killer) arm(armed bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.armed = armed
}

// saw reports whether a step of the given kind has occurred.
func (k *killer) saw(kind string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.ContainsFunc(k.seen, func(s step) bool { return s.kind == kind })
}

// left returns the crash points that were not reached.
func (k *killer) left() []step {
	k.mu.Lock()
	defer k.mu.Unlock()
	return slices.Clone(k.todo)
}
