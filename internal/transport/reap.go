package transport

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/workers"
)

// expiryGranularity bounds how late the expiry of an asynchronous call is detected. One timer
// serves all calls of a stream, and it rarely fires because most calls complete well before their
// deadline.
const expiryGranularity = 20 * time.Millisecond

// scheduleExpiry ensures that failExpiredCalls runs shortly after t. The caller must hold s.mu.
func (s *stream) scheduleExpiry(t time.Time) {
	if s.nextExpiry.IsZero() || t.Before(s.nextExpiry) {
		s.nextExpiry = t
		s.expiryTimer.Reset(time.Until(t) + expiryGranularity/2)
	}
}

// failExpiredCalls fails the calls whose deadline has passed.
func (s *stream) failExpiredCalls() {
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
		s.outstandingBytes -= c.size
		completed.add(c, nil, &ExpiredError{Peer: s.peer, Sent: c.sent, Err: context.DeadlineExceeded})
		return true
	}
	s.queue = slices.DeleteFunc(s.queue, expired)
	maps.DeleteFunc(s.inFlightCalls, func(_ uint64, c *call) bool { return expired(c) })
	s.nextExpiry = time.Time{}
	if !next.IsZero() {
		s.scheduleExpiry(next)
	}
	workers.Notify(s.wakeWriterCh) // in-flight slots may have been freed
}
