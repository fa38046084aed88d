package kv

import (
	"runtime"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/wire"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// sessionLimitExemptBytes is the size up to which replies are exempt from the per-session byte limit.
	// The limit on in-flight calls already bounds the number of such replies.
	sessionLimitExemptBytes = 4 << 10
	// nodeLimitExemptBytes is the size up to which replies are exempt from the node-wide byte limit.
	// Replacing such a reply with an error would not save memory.
	nodeLimitExemptBytes = 256
)

// enqueueReply queues the reply to an admitted call. It substitutes an error if the reply exceeds a
// size limit. A session with an empty queue can always queue one reply.
func (s *session) enqueueReply(m *pb.SessionRequest, reply *pb.SessionReply) {
	out := queuedReply{reply: reply, size: wire.Size(reply), admitted: true}
	if isRead(m) && out.size > maxSessionItemBytes {
		out = queuedErrorReply(m, admission.TooLargeForSessionError(out.size))
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return
	}
	nodeBytes := &s.kv.queuedReplyBytes
	sessionFull := out.size > sessionLimitExemptBytes && s.queuedBytes > 0 &&
		s.queuedBytes+out.size > maxSessionReplyBytes
	// All streams share the node's limit on unsent replies. A stream that uses more than 1/8 of
	// that limit may not take the node's last quarter. One stream can thus queue a burst of
	// replies, but a stalled stream leaves memory for the others.
	nodeLimit := int64(s.kv.memory.SessionReplies)
	if s.queuedBytes+out.size > int(nodeLimit/8) && out.size > sessionLimitExemptBytes {
		nodeLimit -= nodeLimit / 4
	}
	nodeFull := out.size > nodeLimitExemptBytes && s.queuedBytes > 0 && nodeBytes.Load()+int64(out.size) > nodeLimit
	if sessionFull || nodeFull {
		out = queuedErrorReply(m, replyBufferFullError(m))
	}
	s.replyQueue = append(s.replyQueue, out)
	s.queuedBytes += out.size
	nodeBytes.Add(int64(out.size))
	workers.Notify(s.wakeWriter)
}

// enqueueError queues the reply to an admitted call that has failed. A delayed rejection keeps its place in
// inFlight, which bounds the number of timers.
func (s *session) enqueueError(call *admission.Call, m *pb.SessionRequest, err error) {
	reply := errorReply(m, err)
	delay := s.rejections.Delay(call, m, err)
	if delay == 0 {
		s.enqueueReply(m, reply)
		return
	}
	// The timer must not retain a value. Like a read, a rejected call has written nothing.
	rejected := &pb.SessionRequest{Id: m.GetId(), Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{}}}
	time.AfterFunc(delay, func() { s.enqueueReply(rejected, reply) })
}

// queuedErrorReply returns an error reply to queue in place of a reply that cannot be sent.
func queuedErrorReply(m *pb.SessionRequest, f *rpcerr.Fault) queuedReply {
	reply := errorReply(m, f)
	return queuedReply{reply: reply, size: wire.Size(reply), admitted: true}
}

// replyBufferFullError returns the error for a call whose reply does not fit in the queue. A write
// may already have been applied, so it fails with OUTCOME_UNKNOWN rather than OVERLOADED.
func replyBufferFullError(m *pb.SessionRequest) *rpcerr.Fault {
	f := &rpcerr.Fault{
		Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED,
		Message: "the session's reply buffer is full because the client is not reading replies fast enough",
	}
	if !isRead(m) {
		f.Code, f.Reason = codes.Unavailable, pb.Reason_REASON_OUTCOME_UNKNOWN
	}
	return f
}

// writeLoop sends queued replies in frames. It returns nil once the session has drained, and an
// error if the stream fails.
func (s *session) writeLoop() error {
	for {
		frame, size, drained := s.nextFrame()
		if drained {
			return nil
		}
		if frame == nil {
			select {
			case <-s.wakeWriter:
				runtime.Gosched() // let runnable workers add their replies to this frame
			case <-s.ctx.Done():
				return status.FromContextError(s.ctx.Err()).Err()
			}
			continue
		}
		err := s.stream.Send(frame)
		s.kv.queuedReplyBytes.Add(-int64(size))
		if err != nil {
			return err
		}
	}
}

// nextFrame dequeues the next frame and returns it with its size, or nil if the queue is empty.
// drained means that no more replies will be queued.
func (s *session) nextFrame() (frame *pb.SessionReplies, size int, drained bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.replyQueue) == 0 {
		// A draining session closes after its last reply. writeLoop then exits, so closed must keep
		// out new calls, whose replies would never be sent.
		s.closed = s.closed || s.draining && len(s.inFlight) == 0
		return nil, 0, s.closed
	}
	count, size := frames.BatchSize(s.replyQueue, maxSessionCalls, maxSessionFrameBytes,
		func(out queuedReply) int { return out.size })
	frame = &pb.SessionReplies{Replies: make([]*pb.SessionReply, count)}
	for i, out := range s.replyQueue[:count] {
		frame.Replies[i] = out.reply
		if out.admitted {
			// Free the id before sending, because the client may reuse it as soon as it has the
			// reply.
			delete(s.inFlight, out.reply.GetId())
		}
	}
	s.queuedBytes -= size
	s.replyQueue = slices.Delete(s.replyQueue, 0, count)
	workers.Notify(s.wakeReader)
	return frame, size, false
}

// incomingSessionFrame is an incoming frame of calls. A decoding failure is stored in err instead of being
// returned to gRPC, so that the session ends with a descriptive INVALID_ARGUMENT error instead of
// gRPC's generic one.
type incomingSessionFrame struct {
	requests []*pb.SessionRequest
	size     int // encoded size in bytes
	err      error
}

// Decode implements frames.Receiver.
func (f *incomingSessionFrame) Decode(b []byte) error {
	var err error
	f.size = len(b)
	if f.requests, err = decodeCalls(b); err != nil {
		f.err = rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT, "invalid session frame: %v", err)
	}
	return nil
}

// requestsFieldNumber is the protobuf field number of SessionRequests.requests.
const requestsFieldNumber = 1

// decodeCalls decodes a frame. It checks the limits on calls and fields before it unmarshals
// anything.
func decodeCalls(b []byte) ([]*pb.SessionRequest, error) {
	maxCalls := maxSessionCalls
	if len(b) > maxSessionFrameBytes {
		maxCalls = 1
	}
	err := frames.WalkFields(b, maxCalls, func(field protowire.Number, call []byte) error {
		if field != requestsFieldNumber { // unknown field from a newer client
			return nil
		}
		return frames.WalkFields(call, maxFieldsPerCall, nil)
	})
	if err != nil {
		return nil, err
	}
	var m pb.SessionRequests
	if err := wire.Unmarshal(b, &m); err != nil {
		return nil, err
	}
	return m.GetRequests(), nil
}
