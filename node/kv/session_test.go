package kv

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/telemetry"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const maxNodeReplyBytes = 256 << 20

// newTestSession returns a session without a gRPC stream.
func newTestSession(t *testing.T) *session {
	gate := admission.New(admission.Options{Metrics: telemetry.NewMetrics("test"), Now: time.Now})
	s := &session{
		kv:       &Service{gate: gate, stopping: t.Context(), memory: config.Default().MemoryBudget(0)},
		inFlight: make(map[uint64]struct{}), wakeWriter: make(chan struct{}, 1), wakeReader: make(chan struct{}, 1),
	}
	s.ctx, s.cancel = context.WithCancel(t.Context())
	t.Cleanup(s.cancel)
	return s
}

func newGetCalls(from, n int) (calls []*pb.SessionRequest) {
	for id := range n {
		calls = append(calls, &pb.SessionRequest{Id: uint64(from + id), Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{}}})
	}
	return calls
}

func reasonOfReply(r *pb.SessionReply) pb.Reason {
	if r.GetError() == nil {
		return pb.Reason_REASON_UNSPECIFIED
	}
	for _, d := range status.FromProto(r.GetError()).Details() {
		if info, ok := d.(interface{ GetReason() string }); ok {
			return pb.Reason(pb.Reason_value["REASON_"+info.GetReason()])
		}
	}
	return pb.Reason_REASON_INTERNAL
}

// drainReplies dequeues all reply frames and checks their count and size limits.
func drainReplies(t *testing.T, s *session) (replies []*pb.SessionReply, frames int) {
	t.Helper()
	for {
		frame, size, _ := s.nextFrame()
		if frame == nil {
			return replies, frames
		}
		frames++
		n := len(frame.GetReplies())
		if n == 0 || n > maxSessionCalls || n > 1 && proto.Size(frame) > maxSessionFrameBytes+n*8 {
			t.Fatalf("a frame of %d replies and %d bytes", n, proto.Size(frame))
		}
		s.kv.queuedReplyBytes.Add(-int64(size)) // simulate sending the frame
		replies = append(replies, frame.GetReplies()...)
	}
}

func TestSessionLimitsCallsInFlight(t *testing.T) {
	s := newTestSession(t)
	const excess = 10
	admitted := s.admit(newGetCalls(0, maxSessionCalls+excess))
	if len(admitted) != maxSessionCalls {
		t.Fatalf("admitted %d calls", len(admitted))
	}
	refused, _ := drainReplies(t, s)
	if len(refused) != excess {
		t.Fatalf("%d calls are refused", len(refused))
	}
	for _, r := range refused {
		if r.GetId() < maxSessionCalls || reasonOfReply(r) != pb.Reason_REASON_OVERLOADED {
			t.Errorf("%v", r)
		}
	}
	// A call's slot is released as soon as its reply is dequeued for sending.
	s.enqueueReply(admitted[0], &pb.SessionReply{Id: admitted[0].GetId()})
	if len(s.admit(newGetCalls(5000, 1))) != 0 {
		t.Error("a call was admitted before a slot was released")
	}
	drainReplies(t, s)
	if len(s.admit(newGetCalls(5000, 2))) != 1 {
		t.Error("dequeuing a reply did not release its slot")
	}
}

func TestSessionFrames(t *testing.T) {
	s := newTestSession(t)
	answer := func(call *pb.SessionRequest, bytes int) {
		s.enqueueReply(call, &pb.SessionReply{Id: call.GetId(), Body: &pb.SessionReply_Put{Put: &pb.PutResponse{Context: make([]byte, bytes)}}})
	}
	calls := newGetCalls(0, maxSessionCalls)
	for _, c := range calls {
		c.Body = &pb.SessionRequest_Put{}
	}
	s.admit(calls)
	for _, c := range calls {
		answer(c, 10)
	}
	if replies, frames := drainReplies(t, s); len(replies) != maxSessionCalls || frames != 1 {
		t.Errorf("%d replies in %d frames", len(replies), frames)
	}
	s.admit(calls)
	for i, size := range []int{300 << 10, 300 << 10, 300 << 10, 300 << 10, 3 << 20, 10} {
		answer(calls[i], size)
	}
	if replies, frames := drainReplies(t, s); len(replies) != 6 || frames != 4 {
		t.Errorf("%d replies in %d frames", len(replies), frames)
	}
	if s.queuedBytes != 0 || len(s.inFlight) != maxSessionCalls-6 {
		t.Errorf("%d bytes are queued, %d calls are in flight", s.queuedBytes, len(s.inFlight))
	}
}

// The memory held by unread replies is bounded. A write whose reply is dropped may have been
// applied, so it is reported as OUTCOME_UNKNOWN instead of as rejected.
func TestSessionRepliesAreBounded(t *testing.T) {
	s := newTestSession(t)
	calls := newGetCalls(0, maxSessionCalls)
	for i, c := range calls {
		switch i % 3 {
		case 1:
			c.Body = &pb.SessionRequest_Put{}
		case 2:
			c.Body = &pb.SessionRequest_Delete{}
		}
	}
	large := func(c *pb.SessionRequest) *pb.SessionReply {
		return &pb.SessionReply{Id: c.GetId(), Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Context: make([]byte, 900<<10)}}}
	}
	for _, c := range s.admit(calls) {
		s.enqueueReply(c, large(c))
	}
	if s.queuedBytes > maxSessionReplyBytes+maxSessionCalls*sessionLimitExemptBytes {
		t.Errorf("%d bytes are queued", s.queuedBytes)
	}
	replies, _ := drainReplies(t, s)
	count := make(map[pb.Reason]int)
	for _, r := range replies {
		reason := reasonOfReply(r)
		count[reason]++
		want := pb.Reason_REASON_OUTCOME_UNKNOWN
		if r.GetId()%3 == 0 {
			want = pb.Reason_REASON_OVERLOADED
		}
		if reason != reasonOK && reason != want {
			t.Errorf("call %d is answered %v", r.GetId(), reason)
		}
	}
	if len(replies) != maxSessionCalls || count[reasonOK] != maxSessionReplyBytes/(900<<10) {
		t.Errorf("%d replies: %v", len(replies), count)
	}
}

// Unread replies are also bounded across sessions, even if each session is within its own limit. A
// session releases its bytes when it ends.
func TestRepliesOfAllSessionsAreBounded(t *testing.T) {
	node := &Service{memory: config.MemoryBudget{SessionReplies: maxNodeReplyBytes}}
	var all []*session
	refused := 0
	for len(all) < 12 {
		s := newTestSession(t)
		s.kv = node
		all = append(all, s)
		for _, c := range s.admit(newGetCalls(0, 30)) { // 27 MiB, which fit into the session
			s.enqueueReply(c, &pb.SessionReply{Id: c.GetId(), Body: &pb.SessionReply_Get{Get: &pb.GetResponse{Context: make([]byte, 900<<10)}}})
		}
		for _, out := range s.replyQueue {
			if reasonOfReply(out.reply) == pb.Reason_REASON_OVERLOADED {
				refused++
			}
		}
	}
	const firstReplies = 2 * 901 << 10 // the last two sessions each queue one reply over the limit
	if queuedBytes := node.queuedReplyBytes.Load(); queuedBytes >
		maxNodeReplyBytes+int64(refused)*sessionLimitExemptBytes+firstReplies ||
		queuedBytes < maxNodeReplyBytes*9/10 {
		t.Errorf("%d bytes are queued, limit %d", queuedBytes, maxNodeReplyBytes)
	}
	if want := 12*30 - maxNodeReplyBytes/(900<<10); refused < want-2 || refused > want+2 {
		t.Errorf("%d refused, want about %d", refused, want)
	}
	drainReplies(t, all[0])
	for _, s := range all {
		s.callWG.Add(-30) // simulate the calls finishing
		s.shutdown()
	}
	if queuedBytes := node.queuedReplyBytes.Load(); queuedBytes != 0 {
		t.Errorf("%d bytes are still queued for ended sessions", queuedBytes)
	}
}

// Sessions share the node's memory budget for queued replies. One session must be able to queue up
// to maxSessionReplyBytes, and two sessions whose clients stop reading must leave room for a third.
func TestStalledSessionsLeaveCapacityForOthers(t *testing.T) {
	node := &Service{memory: config.Default().MemoryBudget(1 << 30)}
	const replyBytes = 100 << 10
	queue := func(calls int) (accepted int) {
		s := newTestSession(t)
		s.kv = node
		get := &pb.SessionReply_Get{Get: &pb.GetResponse{Context: make([]byte, replyBytes)}}
		for _, c := range s.admit(newGetCalls(0, maxSessionCalls)[:calls]) {
			s.enqueueReply(c, &pb.SessionReply{Id: c.GetId(), Body: get})
		}
		for _, out := range s.replyQueue {
			if reasonOfReply(out.reply) == reasonOK {
				accepted++
			}
		}
		return accepted
	}
	if got, want := queue(maxSessionCalls), maxSessionReplyBytes/replyBytes; got != want {
		t.Errorf("the first session queued %d replies, want %d", got, want)
	}
	queue(maxSessionCalls)
	if got := queue(50); got != 50 {
		t.Errorf("beside two stalled sessions, a session queued %d of 50 replies", got)
	}
	node.queuedReplyBytes.Store(int64(node.memory.SessionReplies))
	if got := queue(2); got != 1 {
		t.Errorf("on a full node, a session queued %d replies, want 1", got)
	}
}

const reasonOK = pb.Reason_REASON_UNSPECIFIED

// A draining session starts no new calls, and ends only after all in-flight calls are answered.
func TestSessionDrains(t *testing.T) {
	s := newTestSession(t)
	admitted := s.admit(newGetCalls(0, 2))
	s.drain()
	if len(s.admit(newGetCalls(10, 1))) != 0 {
		t.Error("a draining session admitted a call")
	}
	if replies, _ := drainReplies(t, s); len(replies) != 1 || reasonOfReply(replies[0]) != pb.Reason_REASON_NOT_READY {
		t.Errorf("%v", replies)
	}
	for i, c := range admitted {
		if _, _, drained := s.nextFrame(); drained {
			t.Fatalf("drained with %d calls in flight", len(admitted)-i)
		}
		s.enqueueReply(c, &pb.SessionReply{Id: c.GetId()})
		if frame, _, drained := s.nextFrame(); drained || len(frame.GetReplies()) != 1 {
			t.Fatalf("%v", frame)
		}
	}
	if _, _, drained := s.nextFrame(); !drained {
		t.Error("not drained though all is answered")
	}
	if len(s.admit(newGetCalls(20, 1))) != 0 || len(s.replyQueue) != 0 {
		t.Error("a drained session accepted a call")
	}
}

// Every input is either rejected or decodes to a frame within the limits.
func FuzzSessionFrame(f *testing.F) {
	for _, m := range []*pb.SessionRequests{
		{}, {Requests: newGetCalls(1, 3)}, {Requests: []*pb.SessionRequest{
			{Id: 1, TimeoutUs: 2, Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{Value: []byte("v")}}},
		}},
	} {
		b, err := proto.Marshal(m)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(b)
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		calls, err := decodeCalls(b)
		if err != nil {
			return
		}
		if len(calls) > maxSessionCalls {
			t.Errorf("%d calls", len(calls))
		}
		if back, err := proto.Marshal(&pb.SessionRequests{Requests: calls}); err != nil || len(back) > 2*len(b) {
			t.Errorf("%d bytes became %d, %v", len(b), len(back), err)
		}
	})
}
