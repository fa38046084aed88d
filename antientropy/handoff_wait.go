package antientropy

import (
	"context"
	"time"

	"github.com/starling-db/starling/ring"
)

// After an outage, scattered writes make most Merkle leaves differ, so a session would read most
// items on both nodes. Hinted handoff removes the same differences and reads only the missed items.
// The first scheduled session after either node comes up therefore waits for it.

const (
	// maxIgnoredHints is the number of hints up to which a session does not wait.
	maxIgnoredHints = 1024
	// A waiting session counts the hints once per handoffCheckInterval. It starts after
	// maxStalledChecks consecutive checks without progress, or after maxHandoffChecks in total.
	handoffCheckInterval = 5 * time.Second
	maxStalledChecks     = int(30 * time.Second / handoffCheckInterval)
	maxHandoffChecks     = int(time.Hour / handoffCheckInterval)
)

// HintCounter counts the hints that await handoff anywhere in the cluster.
type HintCounter interface {
	// CountHints returns the number of hints per target, and whether every live node has answered.
	CountHints(context.Context) (byTarget map[ring.NodeID]uint64, complete bool)
}

// handoffWait decides how long one scheduled session waits for hinted handoff.
type handoffWait struct {
	checks, stalledChecks int
	hints                 uint64 // the previous count
}

// observe records a count of the hints for the session's two nodes, and reports whether to wait.
func (w *handoffWait) observe(hints uint64, complete bool) bool {
	if !complete {
		hints = max(hints, w.hints) // a missing answer is not progress
	}
	w.checks++
	w.stalledChecks++
	if hints < w.hints {
		w.stalledChecks = 0
	}
	w.hints = hints
	return hints > maxIgnoredHints && w.stalledChecks <= maxStalledChecks && w.checks <= maxHandoffChecks
}

// postponeForHandoff postpones the due sessions that should wait for hinted handoff, and returns the
// peers of the others.
func (r *Runner) postponeForHandoff(ctx context.Context, due []ring.NodeID) (ready []ring.NodeID) {
	if r.opts.Hints == nil || !r.anyMayWait(due) || !r.opts.Budget.InRepairWindow() {
		return due
	}
	hints, complete := r.opts.Hints.CountHints(ctx)
	nextCheck := r.opts.Now().Add(handoffCheckInterval)
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range due {
		p := r.peers[id]
		if p.handoff != nil && p.handoff.observe(hints[id]+hints[r.opts.Self], complete) {
			p.nextDue = nextCheck
			continue
		}
		p.handoff = nil
		ready = append(ready, id)
	}
	return ready
}

func (r *Runner) anyMayWait(peers []ring.NodeID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, id := range peers {
		if r.peers[id].handoff != nil {
			return true
		}
	}
	return false
}
