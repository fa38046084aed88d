package transport

import (
	"context"
	"runtime"
	"slices"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/peerwire"
)

// maxTimeout caps the timeout propagated to a peer, except on a paced stream.
const maxTimeout = time.Hour

// writeLoop sends queued requests in frames until the stream ends.
func (s *stream) writeLoop(st clientStream) error {
	idle := time.NewTimer(time.Hour) // fires logPositionReportDelay after the last write request
	defer idle.Stop()
	for {
		batch := s.nextBatch(idle.C)
		if len(batch) == 0 {
			return context.Cause(s.ctx)
		}
		s.counters.frames.Add(1)
		s.counters.requests.Add(uint64(len(batch)))
		// SendMsg blocks while the peer's flow control window is full. The queue then fills up and
		// submit sheds load.
		s.sentLogPos = s.opts.LogPositions.LocalPosition()
		out := peerwire.SizedMessage{Message: &peerpb.Frame{Hlc: s.opts.Clock.HLC(), Acknowledged: s.sentLogPos, Requests: batch}}
		if err := st.SendMsg(&out); err != nil {
			return err
		}
		s.counters.bytesSent.Add(uint64(out.Size))
		if slices.ContainsFunc(batch, isWrite) {
			idle.Reset(logPositionReportDelay)
		}
	}
}

// logPositionReportDelay is how long a stream waits after a write request before it reports this
// node's write-ahead log position in a ping. Peers record the position to detect disk rollbacks.
// Every frame carries the position, so a busy stream needs no ping.
const logPositionReportDelay = 50 * time.Millisecond

// isWrite reports whether r asks the peer for a write that this node also records in its own
// write-ahead log. CASPaxos prepare and accept requests count as writes. A CASPaxos read, which has
// the kind VOTE_KIND_UNSPECIFIED, does not.
func isWrite(r *peerpb.PeerRequest) bool {
	return r.GetWrite() != nil || r.GetWriteBatch() != nil ||
		r.GetVote().GetKind() != peerpb.VoteKind_VOTE_KIND_UNSPECIFIED
}

// reportLogPosition sends this node's write-ahead log position to the peer if it has changed since
// the last frame. It uses a ping because a frame must contain a request.
func (s *stream) reportLogPosition() {
	if s.opts.LogPositions.LocalPosition() == s.sentLogPos {
		return
	}
	ping := newCall(newPing(), time.Now().Add(defaultTimeout), func(*peerpb.PeerReply, error) {})
	if s.link.class == backgroundClass {
		ping.deadline, ping.workTimeout = time.Time{}, defaultTimeout
	}
	_ = s.submit(ping) // if the queue is full, the next frame reports the position
}

// nextBatch blocks until calls can be sent and returns the requests for the next frame. It returns
// nil once the stream has ended.
func (s *stream) nextBatch(idle <-chan time.Time) []*peerpb.PeerRequest {
	for s.ctx.Err() == nil {
		if batch := s.takeBatch(); len(batch) > 0 {
			return batch
		}
		select {
		case <-s.wakeWriterCh:
			runtime.Gosched() // let runnable callers add their calls to this frame
		case <-idle:
			s.reportLogPosition()
		case <-s.ctx.Done():
		}
	}
	return nil
}

// peerTimeout returns how long the peer may work on c if c is sent now.
func (s *stream) peerTimeout(c *call, now time.Time) time.Duration {
	if c.workTimeout == 0 {
		return min(c.deadline.Sub(now), maxTimeout)
	}
	if s.pacer.Load() == nil {
		c.workTimeout = min(c.workTimeout, maxTimeout) // the peer allows no more
	}
	return c.workTimeout
}

// takeBatch moves up to one frame of calls from s.queue to s.inFlightCalls and marks them as sent.
// It fails calls that have already expired.
func (s *stream) takeBatch() []*peerpb.PeerRequest {
	var completed completedCalls
	defer completed.runCallbacks()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) == 0 {
		return nil
	}
	now := time.Now()
	bytes, consumed := 0, 0
	maxBytes := s.pacer.Load().frameBytes(s.opts.FrameBytes)
	batch := make([]*peerpb.PeerRequest, 0, min(len(s.queue), s.opts.FrameRequests))
	for _, c := range s.queue {
		full := len(batch) == s.opts.FrameRequests || len(batch) > 0 && bytes+c.size > maxBytes
		if full || len(s.inFlightCalls) >= s.opts.StreamInFlight && c != s.marker {
			break
		}
		consumed++
		remaining := s.peerTimeout(c, now)
		if remaining <= 0 {
			completed.add(c, nil, s.expire(c, context.DeadlineExceeded))
			continue
		}
		c.sent = true
		c.req.TimeoutUs = uint64(max(1, remaining.Microseconds()))
		s.inFlightCalls[c.req.Id] = c
		bytes += c.size
		batch = append(batch, &c.req)
	}
	s.queue = slices.Delete(s.queue, 0, consumed)
	return batch
}
