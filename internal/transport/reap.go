package transport

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/workers"
)

// reapGranularity bounds how late the expiry of an asynchronous call is detected. One timer serves
// all calls of a stream, and it rarely fires because most calls complete well before their
// deadline.
const reapGranularity = 20 * time.Millisecond

// scheduleReap ensures that failExpiredCalls runs shortly after t. The caller must hold s.mu.
func (s *stream) scheduleReap(t time.Time) {
	if s.reapAt.IsZero() || t.Before(s.reapAt) {
		s.reapAt = t
		s.reapTimer.Reset(time.Until(t) + reapGranularity/2)
	}
}

// reap fails the calls whose deadline has passed.
func (s *stream) reap() {
	var completed completedCalls
	defer completed.runCallbacks()
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	var next time.Time // earliest remaining deadline
	expired := func(c *call) bool {
		if now.Before(c.deadline) {
			if next.IsZero() || c.deadline.Before(next) {
				next = c.deadline
			}
			return false
		}
		s.bytes -= c.size
		completed.add(c, nil, &ExpiredError{Peer: s.peer, Sent: c.sent, Err: context.DeadlineExceeded})
		return true
	}
	s.queue = slices.DeleteFunc(s.queue, expired)
	maps.DeleteFunc(s.pending, func(_ uint64, c *call) bool { return expired(c) })
	s.reapAt = time.Time{}
	if !next.IsZero() {
		s.scheduleReap(next)
	}
	workers.Notify(s.wake) // in-flight slots may have been freed
}
