package client

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Each call gets its own reply, despite reordered, duplicate and unsolicited replies.
func TestSessionMatchesReplies(t *testing.T) {
	const n = 50
	r := newSessionFixture(t, func(s *serverSession) error {
		var calls []*pb.SessionRequest
		for range n {
			call, _, err := s.nextCall()
			if err != nil {
				return err
			}
			calls = append(calls, call)
		}
		slices.Reverse(calls)
		stray := &pb.SessionRequest{Id: math.MaxUint64, Body: calls[0].GetBody()}
		if err := errors.Join(s.answer(stray), s.answer(calls[:7]...), s.answer(),
			s.answer(calls[7:]...), s.answer(calls...)); err != nil {
			return err
		}
		return s.serveAll()
	})
	done := make(chan bool)
	for i := range n {
		go func() { r.checkGet("key" + strconv.Itoa(i)); done <- true }()
	}
	for range n {
		<-done
	}
	r.checkGet("one more")
}

// Queued calls are batched into one frame if they fit.
func TestSessionBatchesCalls(t *testing.T) {
	const n = 100
	var remaining []int
	r := newSessionFixture(t, func(s *serverSession) error {
		for range n {
			call, more, err := s.nextCall()
			if err != nil {
				return err
			}
			remaining = append(remaining, more)
			if err := s.answer(call); err != nil {
				return err
			}
		}
		return s.serveAll()
	})
	r.openGate = make(chan struct{})
	wait := r.startConcurrentGets(t.Context(), n)
	r.eventually("all calls queued", func() bool { queued, _ := r.queuedAndInFlight(); return queued == n })
	close(r.openGate)
	for _, err := range wait() {
		if err != nil {
			t.Fatal(err)
		}
	}
	if remaining[0] != n-1 || remaining[n-1] != 0 {
		t.Errorf("frames: %v", remaining)
	}
}

// The session's custom frame encoding must decode with the generated protobuf code.
func TestSessionFrameIsProtobuf(t *testing.T) { synctest.Test(t, testSessionFrameIsProtobuf) }

func testSessionFrameIsProtobuf(t *testing.T) {
	now := time.Now()
	requests := []struct {
		call    *sessionCall
		timeout time.Duration
		want    *pb.SessionRequest
	}{
		{newCall(fieldGet, getRequestFor("k")), 0, &pb.SessionRequest{Id: 1, Body: &pb.SessionRequest_Get{Get: getRequestFor("k")}}},
		{newCall(fieldGet, &pb.GetRequest{}), -time.Second, &pb.SessionRequest{
			Id: 300, TimeoutUs: 1, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{}},
		}},
		{newCall(fieldPut, &pb.PutRequest{Value: make([]byte, 1000)}), time.Hour,
			&pb.SessionRequest{
				Id: math.MaxUint64, TimeoutUs: 3_600_000_000,
				Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{Value: make([]byte, 1000)}},
			}},
		{newCall(fieldDelete, &pb.DeleteRequest{Bucket: "b"}), math.MaxInt64,
			&pb.SessionRequest{
				Id: 4, TimeoutUs: math.MaxInt64 / 1000,
				Body: &pb.SessionRequest_Delete{Delete: &pb.DeleteRequest{Bucket: "b"}},
			}},
	}
	s := sessionMux{inFlight: make(map[uint64]*sessionCall)}
	want := &pb.SessionRequests{}
	size := 0
	for _, q := range requests {
		q.call.id = q.want.GetId()
		if q.timeout != 0 {
			q.call.deadline = now.Add(q.timeout)
			if q.timeout == math.MaxInt64 {
				q.want.TimeoutUs = uint64(q.call.deadline.Sub(now).Microseconds())
			}
		}
		s.queue = append(s.queue, q.call)
		want.Requests = append(want.Requests, q.want)
		size += q.call.size
	}
	frame, err := proto.Marshal(s.nextFrame())
	if err != nil {
		t.Fatal(err)
	}
	var got pb.SessionRequests
	if err := proto.Unmarshal(frame, &got); err != nil || !proto.Equal(&got, want) {
		t.Errorf("%v, %v, want %v", &got, err, want)
	}
	if len(frame) > size {
		t.Errorf("the frame has %d bytes, more than the estimated %d", len(frame), size)
	}
}

func newCall(kind protowire.Number, m proto.Message) *sessionCall {
	return newSessionCall(kind, m, proto.Size(m))
}

func TestSessionDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sentTimeout := make(chan time.Duration, 1)
		r := newSessionFixture(t, func(s *serverSession) error {
			call, _, err := s.nextCall()
			if err != nil {
				return err
			}
			sentTimeout <- time.Duration(call.GetTimeoutUs()) * time.Microsecond
			other, _, err := s.nextCall()
			if err != nil {
				return err
			}
			return errors.Join(s.answer(call), s.answer(other), s.serveAll()) // first reply is late
		})
		// The call is sent but not answered.
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		defer cancel()
		_, err := r.get(ctx, "slow")
		checkCallError(t, err, codes.DeadlineExceeded, "", true)
		if d := <-sentTimeout; d != 50*time.Millisecond {
			t.Errorf("the node received a timeout of %v", d)
		}
		r.checkGet("other")
		r.checkGet("one more")
		// The deadline passes before the call starts.
		_, err = r.get(ctx, "too late")
		checkCallError(t, err, codes.DeadlineExceeded, "", false)
		// The deadline passes while the session is opening.
		closed := newSessionFixture(t)
		closed.openGate = make(chan struct{})
		ctx, cancel = context.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		_, err = closed.get(ctx, "waits")
		checkCallError(t, err, codes.DeadlineExceeded, "", false)
		if queued, _ := closed.queuedAndInFlight(); queued != 0 {
			t.Errorf("%d abandoned calls are still queued", queued)
		}
	})
}

func TestSessionCancel(t *testing.T) {
	received := make(chan bool, 1)
	r := newSessionFixture(t, ignoreFirstCall(received))
	ctx, cancel := context.WithCancel(t.Context())
	go func() { <-received; cancel() }()
	_, err := r.get(ctx, "canceled")
	checkCallError(t, err, codes.Canceled, "", true)
	r.checkGet("other")
	if _, pending := r.queuedAndInFlight(); pending != 0 {
		t.Errorf("%d abandoned calls are still in flight", pending)
	}
}

// When a session breaks, its pending call gets the right error and the next call opens a new
// session.
func TestSessionReopensAfterFailure(t *testing.T) {
	invalid := func() error {
		st, err := status.New(codes.InvalidArgument, "bad frame").WithDetails(&errdetails.ErrorInfo{
			Domain: errorDomain, Reason: "INVALID_ARGUMENT",
		})
		return errors.Join(err, st.Err())
	}
	for _, test := range []struct {
		name   string
		end    error
		code   codes.Code
		reason string
	}{
		{"the stream ends cleanly", nil, codes.Unavailable, ""},
		{"the node stops", notReadyStreamError(), codes.Unavailable, reasonNotReady},
		{"the connection breaks", status.Error(codes.Unavailable, "broken"), codes.Unavailable, ""},
		// InvalidArgument refers to the frame, so it is not passed on to the calls in it.
		{"a bad frame", invalid(), codes.Unavailable, ""},
		{"an error inside the node", status.Error(codes.Internal, "oh"), codes.Unavailable, ""},
		{"not allowed", status.Error(codes.PermissionDenied, "no"), codes.PermissionDenied, ""},
	} {
		t.Run(test.name, func(t *testing.T) {
			r := newSessionFixture(t, func(s *serverSession) error {
				first, _, err := s.nextCall()
				if err != nil {
					return err
				}
				if err := s.answer(first); err != nil {
					return err
				}
				for range 3 {
					if _, _, err := s.nextCall(); err != nil {
						return err
					}
				}
				return test.end
			})
			r.checkGet("first")
			for _, err := range r.startConcurrentGets(t.Context(), 3)() {
				checkCallError(t, err, test.code, test.reason, true)
			}
			r.checkGet("next")
		})
	}
}

// A session that can't be opened fails its calls, which were never sent.
func TestSessionOpenFailure(t *testing.T) {
	r := newSessionFixture(t)
	realOpen := r.openStream
	r.openStream = func(context.Context) (sessionStream, error) {
		return nil, status.Error(codes.Unavailable, "connection refused")
	}
	for range 3 {
		_, err := r.get(t.Context(), "k")
		checkCallError(t, err, codes.Unavailable, "", false)
	}
	r.eventually("the last attempt is over", func() bool { return !r.hasStream() })
	r.openStream = realOpen
	r.checkGet("k")
}

func TestSessionLimitsRequestSize(t *testing.T) {
	r := newSessionFixture(t)
	if !r.canSend(1) || !r.canSend(maxSessionRequestBytes) || r.canSend(maxSessionRequestBytes+1) {
		t.Error("canSend must accept exactly the sizes up to maxSessionRequestBytes")
	}
}

func TestSessionQueueIsBounded(t *testing.T) {
	r := newSessionFixture(t)
	r.openGate = make(chan struct{})
	ctx, cancel := context.WithCancel(t.Context())
	wait := r.startConcurrentGets(ctx, maxQueuedCalls)
	r.eventually("all calls queued", func() bool {
		queued, _ := r.queuedAndInFlight()
		return queued == maxQueuedCalls
	})
	_, err := r.get(t.Context(), "one too many")
	checkCallError(t, err, codes.Unavailable, "", false)
	cancel()
	for _, err := range wait() {
		checkCallError(t, err, codes.Canceled, "", false)
	}
	// The queue is also bounded in bytes, although an empty queue would accept an oversized call.
	full := 0
	for range 2 * maxQueuedBytes / maxSessionRequestBytes {
		c := newCall(fieldPut, &pb.PutRequest{})
		c.size = maxSessionRequestBytes
		if err := r.submit(c); err != nil {
			full++
		}
	}
	if full == 0 || r.queuedBytes > maxQueuedBytes {
		t.Errorf("%d bytes are queued", r.queuedBytes)
	}
}

// At most maxSessionCalls calls are in flight. The rest stay queued.
func TestSessionCallsInFlightAreBounded(t *testing.T) {
	const n = maxSessionCalls + 10
	got := make(chan *pb.SessionRequest, n)
	reply := make(chan *pb.SessionRequest)
	r := newSessionFixture(t, func(s *serverSession) error {
		go func() {
			for {
				call, _, err := s.nextCall()
				if err != nil {
					close(got)
					return
				}
				got <- call
			}
		}()
		for call := range reply {
			if err := s.answer(call); err != nil {
				return err
			}
		}
		return nil
	})
	wait := r.startConcurrentGets(t.Context(), n)
	var calls []*pb.SessionRequest
	for range maxSessionCalls {
		calls = append(calls, <-got)
	}
	r.eventually("excess calls queued", func() bool {
		queued, pending := r.queuedAndInFlight()
		return queued == 10 && pending == maxSessionCalls
	})
	select {
	case <-got:
		t.Error("more than maxSessionCalls calls are in flight")
	default:
	}
	for _, call := range calls {
		reply <- call
	}
	for range 10 {
		reply <- <-got
	}
	for _, err := range wait() {
		if err != nil {
			t.Error(err)
		}
	}
	close(reply)
	for range got {
	}
}

// A frame with several calls does not exceed the node's size limit.
func TestSessionFramesAreBounded(t *testing.T) {
	const n = 20
	sizes := make(chan int, n)
	r := newSessionFixture(t, func(s *serverSession) error {
		for calls := 0; calls < n; {
			frame, err := s.Recv()
			if err != nil {
				return err
			}
			calls += len(frame.GetRequests())
			sizes <- proto.Size(frame)
			for _, c := range frame.GetRequests() {
				if err := s.Send(
					&pb.SessionReplies{
						Replies: []*pb.SessionReply{{
							Id: c.GetId(), Body: &pb.SessionReply_Put{Put: &pb.PutResponse{}},
						}},
					}); err != nil {
					return err
				}
			}
		}
		close(sizes)
		return s.serveAll()
	})
	r.openGate = make(chan struct{})
	done := make(chan error)
	for range n {
		go func() {
			_, err := r.roundTrip(t.Context(), newCall(fieldPut, &pb.PutRequest{Value: make([]byte, 200<<10)}))
			done <- err
		}()
	}
	r.eventually("all calls queued", func() bool { queued, _ := r.queuedAndInFlight(); return queued == n })
	close(r.openGate)
	for range n {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	frames := 0
	for size := range sizes {
		if frames++; size > maxFrameBytes {
			t.Errorf("a frame of %d bytes", size)
		}
	}
	if frames != n/5 {
		t.Errorf("%d frames for %d calls of which five fit in one", frames, n)
	}
}

func TestSessionClose(t *testing.T) {
	received := make(chan bool, 1)
	r := newSessionFixture(t, ignoreFirstCall(received))
	wait := r.startConcurrentGets(t.Context(), 1)
	<-received
	r.sessionMux.close()
	checkCallError(t, wait()[0], codes.Canceled, "", true)
	r.wg.Wait()
	_, err := r.get(t.Context(), "k")
	checkCallError(t, err, codes.Canceled, "", false)
}

// A malformed reply is reported as an internal error for a call that may have been applied.
func TestSessionMalformedReplies(t *testing.T) {
	for name, reply := range map[string]*pb.SessionReply{
		"nothing":             {},
		"another kind":        {Body: &pb.SessionReply_Put{Put: &pb.PutResponse{}}},
		"an error that is OK": {Error: &spb.Status{}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newSessionFixture(t, func(s *serverSession) error {
				call, _, err := s.nextCall()
				if err != nil {
					return err
				}
				reply.Id = call.GetId()
				return errors.Join(s.Send(&pb.SessionReplies{Replies: []*pb.SessionReply{reply}}), s.serveAll())
			})
			_, err := r.sendGet(t.Context(), getRequestFor("k"))
			checkCallError(t, err, codes.Internal, "", true)
		})
	}
}

// A get whose reply is too large for a session is retried as a unary RPC. Later gets on that bucket
// also bypass the session for a while.
func TestSessionLargeReply(t *testing.T) {
	r := newSessionFixture(t, func(s *serverSession) error {
		call, _, err := s.nextCall()
		if err != nil {
			return err
		}
		st, err := status.New(codes.InvalidArgument, "too large").WithDetails(&errdetails.ErrorInfo{
			Domain: errorDomain, Reason: "VALUE_TOO_LARGE", Metadata: map[string]string{"ask_again_by": "Get"},
		})
		reply := &pb.SessionReply{Id: call.GetId(), Error: st.Proto()}
		return errors.Join(err, s.Send(&pb.SessionReplies{Replies: []*pb.SessionReply{reply}}), s.serveAll())
	})
	other := getRequestFor("k")
	other.Bucket = "other"
	for _, step := range []struct {
		request  *pb.GetRequest
		numUnary int32
	}{{getRequestFor("k"), 1}, {getRequestFor("k"), 2}, {other, 2}} {
		got, err := r.sendGet(t.Context(), step.request)
		if numUnary := r.node.unaryGets.Load(); err != nil || string(got.GetContext()) != "k" ||
			numUnary != step.numUnary {
			t.Errorf("%v, %v; %d unary gets, want %d", got, err, numUnary, step.numUnary)
		}
	}
	r.unaryGetUntilByBucket.Store("b", time.Now())
	if _, err := r.sendGet(t.Context(), getRequestFor("k")); err != nil || r.node.unaryGets.Load() != 2 {
		t.Errorf("%v; gets still bypass the session after the bypass expired", err)
	}
}

// The session must not access a request's buffers after the call returns, whatever the outcome.
// This test relies on the race detector.
func TestSessionDoesNotRetainCallerBuffers(t *testing.T) {
	r := newSessionFixture(t)
	value := make([]byte, 100<<10)
	for i := range 200 {
		ctx, cancel := context.WithTimeout(t.Context(), time.Duration(i)*10*time.Microsecond)
		_, _ = r.roundTrip(ctx, newCall(fieldPut, &pb.PutRequest{Value: value})) // most time out
		cancel()
		copy(value, bytes.Repeat([]byte{byte(i)}, len(value)))
	}
}
