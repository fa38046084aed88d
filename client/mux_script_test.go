package client

import (
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"
	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// scriptedNode is a fake node that runs one script per session. A session without a script answers
// every call.
type scriptedNode struct {
	pb.UnimplementedKVServer
	scripts   chan func(*serverSession) error
	unaryGets atomic.Int32 // number of unary gets
}

func (n *scriptedNode) Get(_ context.Context, r *pb.GetRequest) (*pb.GetResponse, error) {
	n.unaryGets.Add(1)
	return &pb.GetResponse{Context: r.GetKey().GetPartitionKey()}, nil
}

// serverSession is a node's side of one session.
type serverSession struct {
	grpc.BidiStreamingServer[pb.SessionRequests, pb.SessionReplies]
	bufferedCalls []*pb.SessionRequest
}

// nextCall returns the next call and the number of calls that follow it in the same frame.
func (s *serverSession) nextCall() (call *pb.SessionRequest, remaining int, err error) {
	for len(s.bufferedCalls) == 0 {
		frame, err := s.Recv()
		if err != nil {
			return nil, 0, err
		}
		s.bufferedCalls = frame.GetRequests()
	}
	call = s.bufferedCalls[0]
	s.bufferedCalls = s.bufferedCalls[1:]
	return call, len(s.bufferedCalls), nil
}

// answer replies to the gets in one frame, echoing each key as the reply's context.
func (s *serverSession) answer(calls ...*pb.SessionRequest) error {
	frame := &pb.SessionReplies{}
	for _, c := range calls {
		frame.Replies = append(frame.Replies, &pb.SessionReply{Id: c.GetId(), Body: &pb.SessionReply_Get{
			Get: &pb.GetResponse{Context: c.GetGet().GetKey().GetPartitionKey()},
		}})
	}
	return s.Send(frame)
}

// serveAll answers every call until the client disconnects.
func (s *serverSession) serveAll() error {
	for {
		call, _, err := s.nextCall()
		if err != nil {
			return err
		}
		if err := s.answer(call); err != nil {
			return err
		}
	}
}

// ignoreFirstCall returns a script that never answers the first call, but reports its arrival on the
// channel. The script answers all later calls.
func ignoreFirstCall(received chan<- bool) func(*serverSession) error {
	return func(s *serverSession) error {
		if _, _, err := s.nextCall(); err != nil {
			return err
		}
		received <- true
		return s.serveAll()
	}
}

func (n *scriptedNode) Session(st grpc.BidiStreamingServer[pb.SessionRequests, pb.SessionReplies]) error {
	side := &serverSession{BidiStreamingServer: st}
	select {
	case script := <-n.scripts:
		return script(side)
	default:
		return side.serveAll()
	}
}

// sessionFixture is the client side of a session with a scripted node.
type sessionFixture struct {
	*endpoint
	*sessionMux
	t    *testing.T
	node *scriptedNode
	wg   sync.WaitGroup
	// openGate, if not nil, blocks new sessions until it is closed.
	openGate chan struct{}
}

func newSessionFixture(t *testing.T, scripts ...func(*serverSession) error) *sessionFixture {
	t.Helper()
	l := bufconn.Listen(64 << 10)
	e := &endpoint{}
	r := &sessionFixture{
		t: t, endpoint: e, sessionMux: &e.mux,
		node: &scriptedNode{scripts: make(chan func(*serverSession) error, len(scripts))},
	}
	for _, script := range scripts {
		r.node.scripts <- script
	}
	server := grpc.NewServer()
	pb.RegisterKVServer(server, r.node)
	var served sync.WaitGroup
	served.Go(func() { _ = server.Serve(l) }) // returns when the server stops
	dial := func(ctx context.Context, _ string) (net.Conn, error) { return l.DialContext(ctx) }
	conn, err := grpc.NewClient("passthrough:///memory",
		grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithContextDialer(dial))
	if err != nil {
		t.Fatal(err)
	}
	e.kv = pb.NewKVClient(conn)
	e.mux.goroutines = &r.wg
	e.mux.openStream = func(ctx context.Context) (sessionStream, error) {
		if r.openGate != nil {
			select {
			case <-r.openGate:
			case <-ctx.Done():
				return nil, status.FromContextError(ctx.Err()).Err()
			}
		}
		return e.kv.Session(ctx)
	}
	t.Cleanup(func() {
		r.sessionMux.close()
		r.wg.Wait()
		_ = conn.Close()
		server.Stop()
		served.Wait()
	})
	return r
}

func getRequestFor(key string) *pb.GetRequest {
	return &pb.GetRequest{Bucket: "b", Key: &pb.ItemKey{PartitionKey: []byte(key)}}
}

func (r *sessionFixture) get(ctx context.Context, key string) (*pb.SessionReply, error) {
	m := getRequestFor(key)
	return r.roundTrip(ctx, newSessionCall(fieldGet, m, proto.Size(m)))
}

// testWaitTimeout is the timeout for expected events. It is long because the machine may be loaded.
const testWaitTimeout = time.Minute

// checkGet makes a call that must succeed.
func (r *sessionFixture) checkGet(key string) {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), testWaitTimeout)
	defer cancel()
	reply, err := r.get(ctx, key)
	if err != nil || string(reply.GetGet().GetContext()) != key {
		r.t.Errorf("get %s: %v, %v", key, reply, err)
	}
}

// checkCallError checks err's code and reason, and whether it reports that the call may have been sent.
func checkCallError(t *testing.T, err error, code codes.Code, reason string, sent bool) {
	t.Helper()
	if got := newError("", "", status.Convert(err)); err == nil || got.Code != code || got.Reason != reason ||
		maybeSentOnStream(err) != sent {
		t.Errorf("error %v with reason %q, sent %v; want %v, %q, %v", err, got.Reason,
			maybeSentOnStream(err), code, reason, sent)
	}
}

// queuedAndInFlight returns the number of queued and in-flight calls.
func (r *sessionFixture) queuedAndInFlight() (queued, pending int) {
	r.sessionMux.mu.Lock()
	defer r.sessionMux.mu.Unlock()
	return len(r.queue), len(r.inFlight)
}

func (r *sessionFixture) eventually(what string, cond func() bool) {
	r.t.Helper()
	for deadline := time.Now().Add(testWaitTimeout); !cond(); time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			r.t.Fatalf("not within %v: %s", testWaitTimeout, what)
		}
	}
}

// startConcurrentGets starts n concurrent gets. The returned function waits for them and returns their errors.
func (r *sessionFixture) startConcurrentGets(ctx context.Context, n int) (wait func() []error) {
	errs := make([]error, n)
	var wg sync.WaitGroup
	for i := range n {
		wg.Go(func() { _, errs[i] = r.get(ctx, "crowd") })
	}
	return func() []error { wg.Wait(); return errs }
}

func notReadyStreamError() error {
	st, err := status.New(codes.Unavailable, "stopping").WithDetails(&errdetails.ErrorInfo{
		Domain: errorDomain, Reason: reasonNotReady,
	})
	return errors.Join(err, st.Err())
}
