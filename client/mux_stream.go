package client

import (
	"context"
	"errors"
	"io"
	"runtime"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// submit queues a call without blocking. If it returns an error, nothing was sent.
func (s *sessionMux) submit(c *sessionCall) error {
	if c.err != nil {
		return c.err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return &sessionError{status: statusClosing}
	}
	if len(s.queue) >= maxQueuedCalls || s.queuedBytes > 0 && s.queuedBytes+c.size > maxQueuedBytes {
		return &sessionError{status: status.New(codes.Unavailable, "too many calls are queued for this node")}
	}
	if s.cancel == nil {
		ctx, cancel := context.WithCancel(context.Background())
		s.cancel, s.inFlight, s.wakeWriterCh = cancel, make(map[uint64]*sessionCall), make(chan struct{}, 1)
		s.goroutines.Go(func() { s.run(ctx, cancel) })
	}
	s.lastCallID++
	c.id = s.lastCallID
	s.queue = append(s.queue, c)
	s.queuedBytes += c.size
	s.wakeWriter()
	return nil
}

// abandon removes a queued or in-flight call whose caller has stopped waiting. The first result is
// true if the request may have reached the node. The second is false if there was nothing to remove
// because the call had already completed.
//
// The client sends no cancellation, because a node that hangs would not read it.
func (s *sessionMux) abandon(c *sessionCall) (sent, removed bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlight[c.id] == c {
		delete(s.inFlight, c.id)
		s.wakeWriter()
		return true, true
	}
	i := slices.Index(s.queue, c)
	if i < 0 {
		return false, false
	}
	s.queue = slices.Delete(s.queue, i, i+1)
	s.queuedBytes -= c.size
	return false, true
}

func (s *sessionMux) wakeWriter() {
	workers.Notify(s.wakeWriterCh)
}

// callErrorFromStreamStatus converts the final status of a stream to the error for one of its
// calls. A node that is shutting down reports NOT_READY, and one that rejects the stream's token reports
// UNAUTHENTICATED. Both guarantee that it has not executed any unanswered call. After any other failure, the
// outcome of a sent call is unknown.
func callErrorFromStreamStatus(end *status.Status, sent bool) error {
	cause := newError("", "", end)
	isRefusal := cause.Reason == reasonNotReady || cause.Reason == reasonUnauthenticated || cause.fromUnusableNode()
	if sent && !isRefusal {
		// Drop the stream's error reason. The retry logic could take it as proof that this call had
		// no effect.
		end = status.New(end.Code(), end.Message())
	}
	return &sessionError{status: end, maybeSent: sent}
}

// run serves a stream until it breaks, then fails all remaining calls.
func (s *sessionMux) run(ctx context.Context, cancel context.CancelFunc) {
	defer cancel()
	end := s.runStream(ctx, cancel)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		end = statusClosing
	}
	now := time.Now()
	for _, c := range s.queue {
		c.err = callErrorFromStreamStatus(end, false)
		c.complete(now)
	}
	for _, c := range s.inFlight {
		c.err = callErrorFromStreamStatus(end, true)
		c.complete(now)
	}
	s.cancel, s.queue, s.inFlight, s.queuedBytes = nil, nil, nil, 0
}

// runStream opens a stream, runs its reader and writer, and returns its final status.
func (s *sessionMux) runStream(ctx context.Context, cancel context.CancelFunc) *status.Status {
	st, err := s.openStream(ctx)
	if err != nil {
		return streamEndStatus(err)
	}
	ended := make(chan error, 1)
	go func() {
		err := s.readLoop(st)
		cancel() // unblock the writer
		ended <- err
	}()
	s.writeLoop(ctx, st)
	cancel()
	return streamEndStatus(<-ended) // only the reader receives the stream's status
}

// streamEndStatus returns the status with which to fail the remaining calls of a stream that ended
// with err. Most status codes describe the stream and would be misleading as the result of one of
// its calls. They become Unavailable, so that the calls are retried on another node, as after a
// broken connection.
func streamEndStatus(err error) *status.Status {
	if errors.Is(err, io.EOF) {
		return status.New(codes.Unavailable, "the node closed the session")
	}
	st := status.Convert(err)
	switch st.Code() {
	case codes.Unavailable, codes.Unimplemented, codes.PermissionDenied, codes.Unauthenticated:
		return st
	}
	return status.New(codes.Unavailable, "the session failed: "+st.Code().String()+": "+st.Message())
}

// writeLoop sends queued calls, one frame at a time, until the stream ends.
func (s *sessionMux) writeLoop(ctx context.Context, st sessionStream) {
	for ctx.Err() == nil {
		frame := s.nextFrame()
		if frame == nil {
			select {
			case <-s.wakeWriterCh:
				runtime.Gosched() // let runnable callers add their calls to this frame
			case <-ctx.Done():
			}
			continue
		}
		// Send blocks while the flow control window is full. The queue then fills, and submit
		// rejects new calls.
		if err := st.Send(frame); err != nil {
			return
		}
	}
}

// nextFrame moves one frame's worth of calls from queue to inFlight, after which they count as
// sent. It returns nil if there is nothing to send.
func (s *sessionMux) nextFrame() *pb.SessionRequests {
	s.mu.Lock()
	defer s.mu.Unlock()
	count, bytes := frames.BatchSize(s.queue, maxSessionCalls-len(s.inFlight), maxFrameBytes, func(c *sessionCall) int {
		return c.size
	})
	if count == 0 {
		return nil
	}
	now := time.Now()
	frame := &pb.SessionRequests{Requests: make([]*pb.SessionRequest, count)}
	requests := make([]pb.SessionRequest, count)
	for i, c := range s.queue[:count] {
		r := &requests[i]
		if r.Id = c.id; !c.deadline.IsZero() {
			r.TimeoutUs = uint64(max(c.deadline.Sub(now).Microseconds(), 1))
		}
		r.ProtoReflect().SetUnknown(c.body)
		c.body = nil // release the request while waiting for the reply
		frame.Requests[i] = r
		s.inFlight[c.id] = c
	}
	s.queue = slices.Delete(s.queue, 0, count)
	s.queuedBytes -= bytes
	return frame
}

// readLoop delivers replies to their callers until the stream ends.
func (s *sessionMux) readLoop(st sessionStream) error {
	var done []*sessionCall
	for {
		frame, err := st.Recv()
		if err != nil {
			return err
		}
		s.received.replies.Add(int64(len(frame.GetReplies())))
		done = s.matchReplies(frame.GetReplies(), done[:0])
		now := time.Now()
		for _, c := range done {
			c.complete(now)
		}
		clear(done)
	}
}

// matchReplies pairs replies with pending calls. It drops replies to abandoned calls.
func (s *sessionMux) matchReplies(replies []*pb.SessionReply, done []*sessionCall) []*sessionCall {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 && len(s.inFlight) >= maxSessionCalls {
		s.wakeWriter()
	}
	for _, r := range replies {
		if c := s.inFlight[r.GetId()]; c != nil {
			delete(s.inFlight, r.GetId())
			c.reply = r
			done = append(done, c)
		}
	}
	return done
}
