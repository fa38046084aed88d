package coordinator

import (
	"context"
	"sync"
	"time"
)

// Requests for one item that arrive while an operation on it is in flight share the next operation.
//
//   - This file forms the groups of such requests.
//   - share_read.go runs the read that precedes a group of sets.
//   - share_increment.go writes a group of increments.

const (
	// maxShareWait is the longest that a group waits for its predecessor. It then overtakes it, so that neither
	// a stalled operation nor a distant quorum delays later requests much.
	maxShareWait = 25 * time.Millisecond
	// minShareTime is the least time until its deadline with which a request joins a group. It must be well below
	// the 100 ms that the Go client gives an attempt in a fast cluster.
	minShareTime = 2 * maxShareWait
)

// The kinds of operations that requests share. They are values of a metric label.
const (
	sharedRead         = "read"
	sharedSiblingWrite = "sibling_write"
	sharedIncrement    = "increment"
)

// shareKey identifies the requests that can share an operation.
type shareKey struct {
	item         string // see queueKey
	group, level int
	strict, sync bool
	accepts      StaleResults // only for reads
}

// shareQueue groups requests of type M, whose operation has a result of type R. The callers' goroutines do
// the waiting, so admission control bounds the queue. The zero value is ready to use.
type shareQueue[M, R any] struct {
	mu     sync.Mutex
	latest map[shareKey]*shareGroup[M, R] // a group is removed when it finishes
}

// shareGroup is a set of requests that share an operation.
type shareGroup[M, R any] struct {
	key shareKey
	// shareQueue.mu guards members and startedAt, which are constant once startedAt is set.
	members   []M
	startedAt time.Time

	done   chan struct{} // closed when result and err are set
	result R
	err    error
}

// mayShare reports whether a request has time to wait for others, and needs no trace of its own.
func (c *Coordinator) mayShare(ctx context.Context) bool {
	deadline, ok := ctx.Deadline()
	return ok && time.Until(deadline) >= minShareTime && !c.admission.WantsExplain(ctx, 0)
}

// join adds a request to a group of at most limit members, and returns its position there. For position 0,
// it returns when the group is complete. That caller must run the operation and call finish.
func (q *shareQueue[M, R]) join(key shareKey, member M, limit int) (g *shareGroup[M, R], position int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	previous := q.latest[key]
	// A request must never join an operation that has begun. Such a read could miss a write that was
	// acknowledged before the request arrived, and such a write would lack the request's increment.
	if previous != nil && previous.startedAt.IsZero() && len(previous.members) < limit {
		previous.members = append(previous.members, member)
		return previous, len(previous.members) - 1
	}
	if q.latest == nil {
		q.latest = make(map[shareKey]*shareGroup[M, R])
	}
	g = &shareGroup[M, R]{key: key, members: []M{member}, done: make(chan struct{})}
	q.latest[key] = g
	if previous != nil {
		q.awaitLocked(previous)
	}
	g.startedAt = time.Now()
	return g, 0
}

// awaitLocked waits until g has finished or may be overtaken. It releases q.mu meanwhile.
func (q *shareQueue[M, R]) awaitLocked(g *shareGroup[M, R]) {
	wait := maxShareWait
	if !g.startedAt.IsZero() {
		wait -= time.Since(g.startedAt)
	}
	q.mu.Unlock()
	defer q.mu.Lock()
	overdue := time.NewTimer(wait)
	defer overdue.Stop()
	select {
	case <-g.done:
	case <-overdue.C:
	}
}

// finish passes the outcome of g's operation to its members, and lets the next group start.
func (q *shareQueue[M, R]) finish(g *shareGroup[M, R], result R, err error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.latest[g.key] == g {
		delete(q.latest, g.key)
	}
	g.result, g.err = result, err
	close(g.done)
}

// await reports whether g has finished before ctx ended.
func (g *shareGroup[M, R]) await(ctx context.Context) bool {
	select {
	case <-g.done:
		return true
	case <-ctx.Done():
		return false
	}
}
