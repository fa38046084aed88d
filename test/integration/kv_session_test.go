package integration

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/testcluster"
	"github.com/starling-db/starling/node/config"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/long"
)

// rawSession is a raw Session stream to one node that bypasses the client library.
type rawSession struct {
	grpc.BidiStreamingClient[pb.SessionRequests, pb.SessionReplies]
	t             testing.TB
	cancel        context.CancelFunc
	unreadReplies []*pb.SessionReply // received but not yet consumed by the test
}

func (c *cluster) openSession(at int) *rawSession {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 2*callTimeout)
	c.t.Cleanup(cancel)
	st, err := c.KV(at).Session(ctx)
	if err != nil {
		c.t.Fatal(err)
	}
	return &rawSession{BidiStreamingClient: st, t: c.t, cancel: cancel}
}

func (s *rawSession) send(calls ...*pb.SessionRequest) {
	s.t.Helper()
	if err := s.Send(&pb.SessionRequests{Requests: calls}); err != nil {
		s.t.Fatal(err)
	}
}

// sendRaw sends arbitrary bytes as a frame.
func (s *rawSession) sendRaw(b []byte) {
	s.t.Helper()
	m := new(pb.SessionRequests)
	m.ProtoReflect().SetUnknown(b)
	if err := s.Send(m); err != nil {
		s.t.Fatal(err)
	}
}

func (s *rawSession) nextReply() *pb.SessionReply {
	s.t.Helper()
	for len(s.unreadReplies) == 0 {
		frame, err := s.Recv()
		if err != nil {
			s.t.Fatal(err)
		}
		s.unreadReplies = frame.GetReplies()
	}
	r := s.unreadReplies[0]
	s.unreadReplies = s.unreadReplies[1:]
	return r
}

// expectReply receives the next reply and checks its call ID and error reason. REASON_UNSPECIFIED means
// that the call must succeed.
func (s *rawSession) expectReply(id uint64, reason pb.Reason) *pb.SessionReply {
	s.t.Helper()
	r := s.nextReply()
	got := reasonOf(status.FromProto(r.GetError()).Err())
	want := strings.TrimPrefix(reason.String(), "REASON_")
	if reason == pb.Reason_REASON_UNSPECIFIED {
		want = ""
	}
	if r.GetId() != id || got != want || want == "" && r.GetError() != nil {
		s.t.Fatalf("call %d is answered %v, want call %d and %q", r.GetId(), r.GetError(), id, want)
	}
	return r
}

const reasonOK = pb.Reason_REASON_UNSPECIFIED

// expectEnd drains the stream and checks that it ends with the given code and reason.
func (s *rawSession) expectEnd(code codes.Code, reason string) {
	s.t.Helper()
	for {
		if _, err := s.Recv(); err != nil {
			if status.Code(err) != code || reasonOf(err) != reason {
				s.t.Fatalf("the session ended with %v, want %v for %q", err, code, reason)
			}
			return
		}
	}
}

func getCall(id uint64, k string, r *pb.Consistency) *pb.SessionRequest {
	return &pb.SessionRequest{Id: id, Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{
		Bucket: "default", Key: key(k, ""), Options: &pb.ReadOptions{R: r, Mode: pb.QuorumMode_QUORUM_MODE_STRICT},
	}}}
}

func putCall(id uint64, k, value string) *pb.SessionRequest {
	return &pb.SessionRequest{Id: id, Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{
		Bucket: "default", Key: key(k, ""), Value: []byte(value), Options: &pb.WriteOptions{W: levelAll},
	}}}
}

func deleteCall(id uint64, k string) *pb.SessionRequest {
	return &pb.SessionRequest{Id: id, Body: &pb.SessionRequest_Delete{Delete: &pb.DeleteRequest{Bucket: "default", Key: key(k, "")}}}
}

func TestSessions(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: withLongSlowReplicaWait})
		for _, test := range []struct {
			name string
			run  func(c *cluster)
		}{
			{"calls", testSessionCalls},
			{"errors match unary calls", testSessionErrorsMatchUnary},
			{"a slow call does not block others", testSessionOutOfOrderReplies},
			{"deadlines", testSessionDeadlines},
			{"bad calls", testSessionInvalidCalls},
			{"bad frames", testSessionInvalidFrames},
			{"large values", testSessionLargeValues},
			{"a client that does not read", testSessionSlowReader},
			{"client disconnects", testSessionClientDisconnect},
		} {
			c.step(test.name, func() {
				test.run(c)
				c.Heal()
			})
		}
	})
}

func testSessionCalls(c *cluster) {
	s := c.openSession(0)
	s.send(putCall(7, "calls", "v"))
	if put := s.expectReply(7, reasonOK).GetPut(); put.GetAcknowledged() != 3 {
		c.t.Errorf("%v", put)
	}
	s.send(getCall(8, "calls", levelAll))
	if got := s.expectReply(8, reasonOK).GetGet(); len(got.GetVersions()) != 1 ||
		string(got.GetVersions()[0].GetValue()) != "v" {
		c.t.Errorf("%v", got)
	}
	s.send(deleteCall(9, "calls"))
	if s.expectReply(9, reasonOK).GetDelete() == nil {
		c.t.Error("a delete is answered with something else")
	}
	// Each of many calls in one frame is answered exactly once.
	const calls = 200
	var many []*pb.SessionRequest
	missing := make(map[uint64]bool)
	for id := range uint64(calls) {
		many = append(many, getCall(id, fmt.Sprint("many", id), levelOne))
		missing[id] = true
	}
	s.send(many...)
	for range calls {
		r := s.nextReply()
		if !missing[r.GetId()] || r.GetGet() == nil {
			c.t.Fatalf("%v", r)
		}
		delete(missing, r.GetId())
	}
	// In-flight calls are still answered after the client half-closes the stream.
	s.send(getCall(1, "calls", levelAll), getCall(2, "calls", levelOne))
	if err := s.CloseSend(); err != nil {
		c.t.Fatal(err)
	}
	if a, b := s.nextReply(), s.nextReply(); a.GetId()+b.GetId() != 3 || a.GetGet() == nil || b.GetGet() == nil {
		c.t.Errorf("%v and %v", a, b)
	}
	if _, err := s.Recv(); !errors.Is(err, io.EOF) {
		c.t.Errorf("the session ended with %v", err)
	}
	c.Eventually("the metrics show it", func() bool {
		shown := c.fetchMetrics(0)
		for _, line := range []string{
			"starling_session_frames_total 5", fmt.Sprint("starling_session_calls_total ", calls+5),
			"starling_sessions 0", "starling_session_reply_bytes 0",
		} {
			if !strings.Contains(shown, "\n"+line+"\n") {
				return false
			}
		}
		return true
	})
}

// fetchMetrics returns the body of a node's /metrics page.
func (c *cluster) fetchMetrics(at int) string {
	c.t.Helper()
	resp, err := c.HTTPClient().Get("http://" + c.HTTPAddr(at) + "/metrics")
	if err != nil {
		c.t.Fatal(err)
	}
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	if err != nil {
		c.t.Fatal(err)
	}
	return string(page)
}

func testSessionErrorsMatchUnary(c *cluster) {
	s := c.openSession(1)
	ctx := c.t.Context()
	for id, call := range []*pb.SessionRequest{
		{Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: "none", Key: key("k", "")}}},
		{Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{Bucket: "default"}}},
		{Body: &pb.SessionRequest_Get{Get: &pb.GetRequest{
			Bucket: "default", Key: key("k", ""), Options: &pb.ReadOptions{R: consistencyReplicas(9)},
		}}},
		{Body: &pb.SessionRequest_Put{Put: &pb.PutRequest{Bucket: "default", Key: key("k", ""), Context: []byte("no context")}}},
		{Body: &pb.SessionRequest_Delete{Delete: &pb.DeleteRequest{Bucket: "default", Key: key("k", ""), RequestId: []byte("short")}}},
	} {
		call.Id = uint64(id)
		var err error
		switch body := call.GetBody().(type) {
		case *pb.SessionRequest_Get:
			_, err = c.KV(1).Get(ctx, body.Get)
		case *pb.SessionRequest_Put:
			_, err = c.KV(1).Put(ctx, body.Put)
		case *pb.SessionRequest_Delete:
			_, err = c.KV(1).Delete(ctx, body.Delete)
		}
		s.send(call)
		if got := s.nextReply(); got.GetId() != uint64(id) ||
			!proto.Equal(got.GetError(), status.Convert(err).Proto()) || reasonOf(err) == "" {
			c.t.Errorf("session reply %v, unary error %v", got, err)
		}
	}
}

// sendBlockedCall isolates the node and sends a call that blocks while the partition lasts.
func (c *cluster) sendBlockedCall(s *rawSession, at int, id uint64) {
	c.t.Helper()
	c.Isolate(at)
	s.send(getCall(id, "hangs", levelAll))
}

func testSessionOutOfOrderReplies(c *cluster) {
	s := c.openSession(0)
	s.send(putCall(1, "hangs", "v"))
	s.expectReply(1, reasonOK)
	c.sendBlockedCall(s, 0, 2)
	for id := range uint64(20) {
		s.send(getCall(10+id, "hangs", levelOne))
		s.expectReply(10+id, reasonOK)
	}
	c.Heal()
	if r := s.nextReply(); r.GetId() != 2 {
		c.t.Errorf("%v", r)
	}
}

func testSessionDeadlines(c *cluster) {
	c.WaitReady()
	s := c.openSession(0)
	c.Isolate(0)
	late := getCall(1, "deadline", levelAll)
	late.TimeoutUs = 50_000
	s.send(late)
	if r := s.nextReply(); r.GetId() != 1 || reasonOf(status.FromProto(r.GetError()).Err()) == "" {
		c.t.Errorf("%v", r)
	}
	// Try a timeout that expires before the node reads the call, and then the largest possible
	// timeout.
	late.TimeoutUs = 1
	s.send(late)
	if r := s.nextReply(); r.GetId() != 1 || r.GetError() == nil {
		c.t.Errorf("%v", r)
	}
	c.Heal()
	c.WaitReady()
	late.TimeoutUs = 1<<64 - 1
	s.send(late)
	s.expectReply(1, reasonOK)
}

func testSessionInvalidCalls(c *cluster) {
	c.WaitReady()
	s := c.openSession(0)
	s.send(&pb.SessionRequest{Id: 1})
	s.expectReply(1, pb.Reason_REASON_INVALID_ARGUMENT)
	// Send a call type that this version does not know.
	unknown := protowire.AppendTag([]byte{8, 2}, 99, protowire.BytesType)
	unknown = protowire.AppendBytes(unknown, []byte("news"))
	s.sendRaw(protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), unknown))
	s.expectReply(2, pb.Reason_REASON_INVALID_ARGUMENT)
	// The ID of an in-flight call is rejected, but can be reused once that call is answered.
	c.sendBlockedCall(s, 0, 3)
	s.send(getCall(3, "other", levelOne))
	s.expectReply(3, pb.Reason_REASON_INVALID_ARGUMENT)
	c.Heal()
	if r := s.nextReply(); r.GetId() != 3 {
		c.t.Errorf("%v", r)
	}
	s.send(getCall(3, "other", levelOne))
	s.expectReply(3, reasonOK)
}

func testSessionInvalidFrames(c *cluster) {
	item := func(b []byte) []byte {
		return protowire.AppendBytes(protowire.AppendTag(nil, 1, protowire.BytesType), b)
	}
	for name, frame := range map[string][]byte{
		"noise":            []byte("\xff\xff\xff noise"),
		"cut short":        item(make([]byte, 100))[:50],
		"noise in a call":  item([]byte("\x1a\xff\xff")),
		"too many calls":   []byte(strings.Repeat("\x0a\x00", 1025)),
		"too many fields":  item([]byte(strings.Repeat("\x1a\x00\x22\x00", 5))),
		"too many bytes":   append(item(make([]byte, 1<<20)), item(nil)...),
		"text not in UTF8": item([]byte("\x1a\x03\x0a\x01\xff")),
	} {
		s := c.openSession(2)
		s.send(getCall(1, "k", levelOne))
		s.expectReply(1, reasonOK)
		s.sendRaw(frame)
		_, err := s.Recv()
		if status.Code(err) != codes.InvalidArgument || reasonOf(err) != "INVALID_ARGUMENT" {
			c.t.Errorf("%s: %v", name, err)
		}
	}
}

func testSessionLargeValues(c *cluster) {
	long.Test(c.t)
	s := c.openSession(0)
	value := strings.Repeat("x", 3<<20)
	s.send(putCall(1, "large", value))
	s.expectReply(1, reasonOK)
	s.send(getCall(2, "large", levelQuorum))
	r := s.expectReply(2, pb.Reason_REASON_VALUE_TOO_LARGE)
	if by := errorInfoOf(status.FromProto(r.GetError()).Err()).GetMetadata()["ask_again_by"]; by != "Get" {
		c.t.Errorf("%v", r)
	}
	c.checkValues(0, "default", key("large", ""), value)
}

// A client that sends calls without reading the replies does not block other clients.
func testSessionSlowReader(c *cluster) {
	long.Test(c.t)
	value := strings.Repeat("x", 256<<10)
	c.put(0, &pb.PutRequest{
		Bucket: "default", Key: key("slow", ""), Value: []byte(value), Options: &pb.WriteOptions{W: levelAll},
	})
	s := c.openSession(0)
	sent := make(chan error, 1)
	const frames, calls = 8, 50 // 100 MiB of replies
	go func() {
		for f := range frames {
			var frame pb.SessionRequests
			for i := range calls {
				frame.Requests = append(frame.Requests, getCall(uint64(f*calls+i), "slow", levelOne))
			}
			if err := s.Send(&frame); err != nil {
				sent <- err
				return
			}
		}
		sent <- nil
	}()
	other := c.openSession(0)
	for id := range uint64(50) {
		other.send(getCall(id, "slow", levelOne))
		if r := other.nextReply(); r.GetId() != id {
			c.t.Fatalf("%v", r)
		}
	}
	// When the client finally reads, each reply is either a complete value or OVERLOADED.
	values := 0
	for range frames * calls {
		r := s.nextReply()
		if v := r.GetGet().GetVersions(); len(v) == 1 && string(v[0].GetValue()) == value {
			values++
		} else if reasonOf(status.FromProto(r.GetError()).Err()) != "OVERLOADED" {
			c.t.Fatalf("%v", r.GetError())
		}
	}
	if err := <-sent; err != nil || values == 0 {
		c.t.Errorf("%d values; %v", values, err)
	}
}

// A client's in-flight calls are canceled when it disconnects.
func testSessionClientDisconnect(c *cluster) {
	c.WaitReady()
	s := c.openSession(0)
	c.sendBlockedCall(s, 0, 1)
	s.send(getCall(2, "hangs", levelOne))
	s.expectReply(2, reasonOK)
	s.cancel()
	s.expectEnd(codes.Canceled, "")
}

func TestSessionPacesRejections(t *testing.T) {
	testcluster.Test(t, func(t *testing.T) {
		c := newCluster(t, testcluster.Options{Nodes: 3, Configure: func(i int, cfg *config.Config) {
			withLongSlowReplicaWait(i, cfg)
			cfg.MaxInFlight = 1
		}})
		s := c.openSession(0)
		c.sendBlockedCall(s, 0, 1)
		const want = 2000 + 100 + 1 // the burst, and a tenth of the rate
		for start, n := time.Now(), 0; time.Since(start) < 100*time.Millisecond; n++ {
			if n > want {
				t.Fatalf("more than %d rejections", want)
			}
			s.send(putCall(2, "k", "v"))
			s.expectReply(2, pb.Reason_REASON_OVERLOADED)
		}
		// A draining session still delivers a delayed rejection.
		s.send(putCall(2, "k", "v"))
		if err := s.CloseSend(); err != nil {
			t.Fatal(err)
		}
		s.expectReply(2, pb.Reason_REASON_OVERLOADED)
		c.Heal()
	})
}

// A stopping node answers in-flight calls and rejects new ones with NOT_READY.
func TestSessionDuringGracefulShutdown(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 3})
	s, idle := c.openSession(0), c.openSession(0)
	s.send(putCall(1, "hangs", "v"))
	s.expectReply(1, reasonOK)
	idle.send(getCall(1, "k", levelOne))
	idle.expectReply(1, reasonOK)
	c.sendBlockedCall(s, 0, 2)
	s.send(getCall(3, "hangs", levelOne))
	s.expectReply(3, reasonOK) // call 2 is now known to be in flight
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		c.Stop(0)
	}()
	idle.expectEnd(codes.Unavailable, "NOT_READY")
	// The node starts no new call, whether or not it already reports itself as not ready.
	s.send(putCall(4, "after", "v"))
	s.expectReply(4, pb.Reason_REASON_NOT_READY)
	c.Heal()
	if r := s.nextReply(); r.GetId() != 2 || len(r.GetGet().GetVersions()) != 1 {
		t.Errorf("reply to the in-flight call: %v", r)
	}
	s.expectEnd(codes.Unavailable, "NOT_READY")
	<-stopped
	c.Start(0)
	c.WaitReady()
	c.checkValues(0, "default", key("after", ""))
}

// At its shutdown deadline a node aborts in-flight calls. It must not report NOT_READY, which would
// imply that they had no effect.
func TestSessionAtShutdownDeadline(t *testing.T) {
	long.Test(t)
	c := newCluster(t, testcluster.Options{Nodes: 3})
	s := c.openSession(0)
	s.send(getCall(1, "k", levelOne))
	s.expectReply(1, reasonOK)
	c.sendBlockedCall(s, 0, 2)
	s.send(getCall(3, "hangs", levelOne))
	s.expectReply(3, reasonOK)
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	_ = c.Node(0).Close(ctx) // Close only returns an earlier fatal error, and there was none
	for {
		frame, err := s.Recv()
		if err != nil {
			if reasonOf(err) == "NOT_READY" {
				t.Errorf("the session ended with %v", err)
			}
			return
		}
		for _, r := range frame.GetReplies() {
			if r.GetError() == nil {
				t.Errorf("%v", r)
			}
		}
	}
}
