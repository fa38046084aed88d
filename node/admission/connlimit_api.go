package admission

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

// overflowGracePeriod is the least time that a connection above the limit has to get its response.
const overflowGracePeriod = 250 * time.Millisecond

// NewAPIListener is like NewLimitListener, but lets an HTTP server refuse connections with a status.
// Instead of closing a connection that has yet to send a request, it marks it as over the limit (see
// [BeginAPIRequest]). At most maxConns/2 such connections stay open.
func NewAPIListener(
	l net.Listener, maxConns, maxPerAddress int, elapsed func() time.Duration, r *RejectionCounter,
) *LimitListener {
	limited := NewLimitListener(l, maxConns, maxPerAddress, elapsed, r)
	limited.overflow = &overflowQueue{capacity: max(maxConns/2, 1), removed: make(chan struct{}, 1)}
	return limited
}

// BeginAPIRequest records that the connection of ctx has sent a request, and reports whether the
// connection is over the limit. If so, the server must refuse the request and close the connection.
func BeginAPIRequest(ctx context.Context) (overLimit bool) {
	c := trackedConnOf(ctx)
	if c == nil {
		return false
	}
	c.hasRequested.Store(true)
	return c.overLimit.Load()
}

// BeginAPIWait records that the request on the connection of ctx waits for a change, until end is called. It refuses
// if waits already hold seven eighths of a connection limit. They cannot be evicted and their clients repeat them at
// once, so they would otherwise lock out all other requests, including the writes that they wait for.
func BeginAPIWait(ctx context.Context) (end func(), ok bool) {
	c := trackedConnOf(ctx)
	if c == nil {
		return func() {}, true
	}
	l, share := c.listener, func(limit int) int { return limit - limit/8 }
	l.mu.Lock()
	defer l.mu.Unlock()
	isAddrLimited := l.maxPerAddress > 0 && c.publicAddr.IsValid()
	if l.waits >= share(l.maxConns) || isAddrLimited && l.waitsByAddr[c.publicAddr] >= share(l.maxPerAddress) {
		return nil, false
	}
	l.waits++
	l.waitsByAddr[c.publicAddr]++
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.waits--
		if l.waitsByAddr[c.publicAddr]--; l.waitsByAddr[c.publicAddr] == 0 {
			delete(l.waitsByAddr, c.publicAddr)
		}
	}, true
}

// SetServing records whether the node is working on a complete request from the connection of ctx.
// Such a connection is silent but not idle, so it is evicted only if its client stops reading.
func SetServing(ctx context.Context, serving bool) {
	if c := trackedConnOf(ctx); c != nil {
		c.serving.Store(serving)
	}
}

func (c *trackedConn) waitsForNode() bool { return c.serving.Load() && !c.writing.Load() }

// overflowQueue holds the open connections that are over the limit, oldest first.
type overflowQueue struct {
	capacity int
	removed  chan struct{} // wakes add

	mu      sync.Mutex
	entries []overflowEntry
}

type overflowEntry struct {
	conn     *trackedConn
	graceEnd time.Time
}

// add appends c. If the queue is full, it waits for a connection to end, but closes the oldest one
// after its grace period. Meanwhile, a burst of new connections waits in the kernel's backlog.
func (q *overflowQueue) add(c *trackedConn) {
	q.mu.Lock()
	c.overLimit.Store(true)
	q.entries = append(q.entries, overflowEntry{c, time.Now().Add(overflowGracePeriod)})
	q.mu.Unlock()
	for {
		oldest, overfull := q.oldestIfOverfull()
		if !overfull {
			return
		}
		select {
		case <-q.removed:
		case <-time.After(time.Until(oldest.graceEnd)):
			_ = oldest.conn.Close() // the connection is discarded either way
		}
	}
}

func (q *overflowQueue) oldestIfOverfull() (overflowEntry, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.entries) <= q.capacity {
		return overflowEntry{}, false
	}
	return q.entries[0], true
}

func (q *overflowQueue) remove(c *trackedConn) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.entries = slices.DeleteFunc(q.entries, func(e overflowEntry) bool { return e.conn == c })
	select {
	case q.removed <- struct{}{}:
	default:
	}
}
