package transport

import (
	"context"
	"crypto/rand"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

var testClusterID = []byte("0123456789abcdef")

func testIdentity(n byte) Identity {
	return Identity{Cluster: "murmuration", ClusterID: testClusterID, NodeID: NodeID{n}, Name: "test"}
}

// fakeNode implements the interfaces of Options with functions that a test can replace.
type fakeNode struct {
	self            func() Identity
	hlc             func() uint64
	observeHLC      func(uint64) error
	onClockOffset   func(NodeID, time.Duration)
	localPosition   func() uint64
	onPeerPosition  func(NodeID, uint64, uint64)
	recordedPeerLog func(NodeID) *peerpb.RememberedLog
	onHello         func(NodeID, uint64, *peerpb.RememberedLog)
}

func fakeNodeOf(o *Options) *fakeNode { return o.Self.(*fakeNode) }

func (f *fakeNode) Identity() Identity                              { return f.self() }
func (f *fakeNode) HLC() uint64                                     { return f.hlc() }
func (f *fakeNode) ObserveHLC(h uint64) error                       { return f.observeHLC(h) }
func (f *fakeNode) OnClockOffset(id NodeID, d time.Duration)        { f.onClockOffset(id, d) }
func (f *fakeNode) LocalPosition() uint64                           { return f.localPosition() }
func (f *fakeNode) OnPeerPosition(id NodeID, process, at uint64)    { f.onPeerPosition(id, process, at) }
func (f *fakeNode) RecordedPeerLog(id NodeID) *peerpb.RememberedLog { return f.recordedPeerLog(id) }

func (f *fakeNode) OnHello(id NodeID, process uint64, r *peerpb.RememberedLog) {
	f.onHello(id, process, r)
}

func (f *fakeNode) OnDuplicate(string)       {}
func (f *fakeNode) Gone(NodeID, string) bool { return false }

// testOptions returns the options for a node on the in-memory network n, or on real TCP if n is nil.
func testOptions(n *memNet, self Identity) Options {
	f := &fakeNode{
		self:            func() Identity { return self },
		hlc:             func() uint64 { return 0 },
		observeHLC:      func(uint64) error { return nil },
		onClockOffset:   func(NodeID, time.Duration) {},
		localPosition:   func() uint64 { return 0 },
		onPeerPosition:  func(NodeID, uint64, uint64) {},
		recordedPeerLog: func(NodeID) *peerpb.RememberedLog { return nil },
		onHello:         func(NodeID, uint64, *peerpb.RememberedLog) {},
	}
	o := Options{
		Self: f, Clock: f, LogPositions: f, Processes: NewProcesses("", f),
		Now: time.Now, Rand: rand.Reader, Logger: slog.New(slog.DiscardHandler), Limits: DefaultLimits,
	}
	if n != nil {
		o.Dial = n.dial
	}
	return o
}

// hello returns the handshake message that a node with this identity sends.
func (id Identity) hello(to NodeID, now time.Time) *peerpb.Hello {
	o := testOptions(nil, id)
	return o.newHello(id, to, now)
}

// testServer is a Server on an in-memory address.
type testServer struct {
	*Server
	grpcServer *grpc.Server
}

func startServer(n *memNet, addr string, o Options, h Handler) *testServer {
	return serveOn(n.listen(addr), o, h)
}

func serveOn(lis net.Listener, o Options, h Handler) *testServer {
	s := &testServer{
		Server:     NewServer(o, func(*Request) bool { return false }, h),
		grpcServer: grpc.NewServer(ServerOptions(nil)...),
	}
	peerpb.RegisterReplicaServer(s.grpcServer, s.Server)
	go func() { _ = s.grpcServer.Serve(lis) }()
	return s
}

// stop ends the server without waiting for requests in flight.
func (s *testServer) stop() {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Server.Close(ctx)
	s.grpcServer.Stop()
}

// newPoolAndServer returns a network, a pool for node 1, and a server for node 2 at address "two".
func newPoolAndServer(t *testing.T, h Handler, change func(client, server *Options)) (*memNet, *Pool, *testServer) {
	t.Helper()
	n := newMemNet()
	co, so := testOptions(n, testIdentity(1)), testOptions(n, testIdentity(2))
	if change != nil {
		change(&co, &so)
	}
	s := startServer(n, "two", so, h)
	p := NewPool(co)
	t.Cleanup(func() { p.Close(); s.stop() })
	return n, p, s
}

var peerTwo = Peer{ID: NodeID{2}, Addr: "two"}

// echoHandler answers each request with a reply of the matching type. A read returns the partition key as
// the state.
var echoHandler = Handler(func(_ context.Context, _ Peer, batch []*Request) {
	for _, r := range batch {
		r.Reply(replyTo(r.Message))
	}
})

func replyTo(m *peerpb.PeerRequest) *peerpb.PeerReply {
	switch b := m.Body.(type) {
	case *peerpb.PeerRequest_Read:
		return &peerpb.PeerReply{
			Body: &peerpb.PeerReply_Read{Read: &peerpb.ReadStateReply{State: b.Read.Item.PartitionKey}},
		}
	case *peerpb.PeerRequest_Write:
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_Write{Write: &peerpb.WriteStateReply{}}}
	case *peerpb.PeerRequest_PullState:
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_PullState{PullState: &peerpb.PullStateReply{}}}
	default:
		return &peerpb.PeerReply{Body: &peerpb.PeerReply_Ping{Ping: &peerpb.PingReply{Ready: true}}}
	}
}

func pingRequest() *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Ping{Ping: &peerpb.Ping{}}}
}

func readRequest(key string) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Read{Read: &peerpb.ReadState{Item: &pb.ItemAddress{PartitionKey: []byte(key)}}}}
}

func writeRequest(size int) *peerpb.PeerRequest {
	return &peerpb.PeerRequest{Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: make([]byte, size)}}}
}

func timeoutContext(t *testing.T, d time.Duration) context.Context {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), d)
	t.Cleanup(cancel)
	return ctx
}
