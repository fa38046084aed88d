package transport

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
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

// expire accounts for a call that was removed from the stream without a reply, and returns its error.
// The caller must hold s.mu.
func (s *stream) expire(c *call, cause error) *ExpiredError {
	s.outstandingBytes -= c.size
	bulk := s.link.class == bulkClass
	if bulk && c.sent && c.size >= bulkThresholdBytes {
		s.lastExpiredID = max(s.lastExpiredID, c.req.Id)
	}
	return &ExpiredError{Peer: s.peer, Sent: c.sent, Bulk: bulk, Err: cause}
}

// maxExpiredWritesWait limits AwaitExpiredWrites. It is long, because the bulk stream shows no progress within
// a frame. gRPC's keepalive detects a peer that is dead or paused.
const maxExpiredWritesWait = 30 * time.Minute

// AwaitExpiredWrites waits until the large requests that expired on their way to a peer have arrived.
// The peer still applies them, so a caller that is about to send the same data again may not have to.
// The result is false if there were none, or if the connection broke or ctx was done first.
func (p *Pool) AwaitExpiredWrites(ctx context.Context, peer Peer) bool {
	s := p.currentStream(peer.ID, bulkClass)
	if s == nil {
		return false
	}
	s.mu.Lock()
	id := s.lastExpiredID
	s.mu.Unlock()
	if id == 0 {
		return false
	}
	// The stream is FIFO, so a ping arrives after them.
	ping := newCall(newPing(), time.Now().Add(maxExpiredWritesWait), nil)
	if _, err := p.submitAndWait(ctx, peer, bulkClass, ping); err != nil {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lastExpiredID == id {
		s.lastExpiredID = 0
	}
	return true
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
		completed.add(c, nil, s.expire(c, context.DeadlineExceeded))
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
