package client_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/test/bufconn"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// directReadNode is a fake node that serves only reads. The test controls its replies to
// client-coordinated reads.
type directReadNode struct {
	pb.UnimplementedKVServer
	pb.UnimplementedClusterServer
	cluster  *directReadCluster
	id       ring.NodeID
	addr     string
	listener *bufconn.Listener
	// directReadHandler, if set, overrides the default reply to a client-coordinated read.
	directReadHandler           atomic.Pointer[func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error)]
	gets, fullReads             atomic.Int32
	digestReads, misroutedReads atomic.Int32
}

// directReadCluster is a cluster of three fake nodes, each of which owns every partition.
type directReadCluster struct {
	nodes        []*directReadNode
	ringResponse atomic.Pointer[pb.RingResponse]
}

// The fake nodes return these values to show whether a node or the client coordinated a read.
const nodeCoordinated, clientCoordinated = "by get", "by client"

func startDirectReadCluster(t *testing.T) *directReadCluster {
	t.Helper()
	c := &directReadCluster{}
	var members []ring.Member
	view := &pb.RingResponse{
		ClusterId: make([]byte, 16),
		Buckets: []*pb.Bucket{{
			Name: bucket, Id: 7, N: 3,
			R: &pb.Consistency{Kind: &pb.Consistency_Level{Level: pb.Level_LEVEL_QUORUM}},
		}},
	}
	for i := range 3 {
		n := &directReadNode{
			cluster: c, id: ring.NodeID{byte(i + 1)}, addr: fmt.Sprintf("n%d:1", i+1),
			listener: bufconn.Listen(64 << 10),
		}
		c.nodes = append(c.nodes, n)
		members = append(members, ring.Member{ID: n.id, Zone: "default", Weight: 1})
		view.Nodes = append(view.Nodes, &pb.NodeAddress{
			Id: n.id[:], ClientAddr: n.addr, Liveness: pb.Liveness_LIVENESS_ALIVE,
		})
		server := grpc.NewServer(grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: time.Second, PermitWithoutStream: true,
		}))
		pb.RegisterKVServer(server, n)
		pb.RegisterClusterServer(server, n)
		var serving sync.WaitGroup
		serving.Go(func() { _ = server.Serve(n.listener) }) // returns when the server stops
		t.Cleanup(func() { server.Stop(); serving.Wait() })
	}
	layout, err := ring.Plan(ring.PlanInput{Members: members, Partitions: 16, Replicas: 3, Version: 1})
	if err != nil {
		t.Fatal(err)
	}
	view.Epoch = ring.AppendEpoch(nil, ring.Genesis(layout))
	c.ringResponse.Store(view)
	return c
}

// openClient opens a client that has a session with each node.
func (c *directReadCluster) openClient(t *testing.T, opts ...client.Option) *client.Client {
	t.Helper()
	dial := func(ctx context.Context, addr string) (net.Conn, error) {
		for _, n := range c.nodes {
			if n.addr == addr {
				return n.listener.DialContext(ctx)
			}
		}
		return nil, errors.New("no such node")
	}
	cl, err := client.Open(t.Context(), []string{c.nodes[0].addr},
		append([]client.Option{client.DialWith(dial)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cl.Close() }) // Close never fails
	for range c.nodes {
		if got := getValue(t, cl); got != nodeCoordinated {
			t.Fatalf("a read before the sessions were open was served %s", got)
		}
	}
	c.resetCounts()
	return cl
}

func (c *directReadCluster) resetCounts() {
	for _, n := range c.nodes {
		n.gets.Store(0)
		n.fullReads.Store(0)
		n.digestReads.Store(0)
	}
}

// requestCounts returns the numbers of Get calls, full direct reads and digest reads on all nodes.
func (c *directReadCluster) requestCounts(t *testing.T) (gets, copies, digests int32) {
	t.Helper()
	for _, n := range c.nodes {
		gets, copies, digests = gets+n.gets.Load(), copies+n.fullReads.Load(), digests+n.digestReads.Load()
		if n.misroutedReads.Load() > 0 {
			t.Errorf("%s got a request that was meant for another node, or planned by another ring", n.addr)
		}
	}
	return gets, copies, digests
}

// setHandler sets the handler for client-coordinated reads on the given nodes.
func (c *directReadCluster) setHandler(
	handler func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error), nodes ...int,
) {
	for _, i := range nodes {
		c.nodes[i].directReadHandler.Store(&handler)
	}
}

func getValue(t *testing.T, c *client.Client, opts ...client.CallOption) string {
	t.Helper()
	got, err := c.Get(t.Context(), bucket, client.NewKey("k", ""), opts...)
	if err != nil {
		t.Fatal(err)
	}
	return string(got.Versions[0].Value)
}

func (n *directReadNode) Ring(context.Context, *pb.RingRequest) (*pb.RingResponse, error) {
	return n.cluster.ringResponse.Load(), nil
}

func (n *directReadNode) Get(context.Context, *pb.GetRequest) (*pb.GetResponse, error) {
	n.gets.Add(1)
	return getResponseWith(nodeCoordinated, 0), nil
}

func getResponseWith(value string, expires int64) *pb.GetResponse {
	return &pb.GetResponse{
		Versions: []*pb.Version{{Dot: &pb.Dot{Actor: 1, Hlc: 1}, Value: []byte(value), ExpiresAtMs: expires}},
		Answered: 2,
	}
}

// directReadReply returns the reply of a replica with the given digest, clock reading and expiration time.
func directReadReply(r *pb.OwnRequest, digest byte, millis, expires int64) *pb.OwnReply {
	reply := &pb.OwnReply{Digest: make([]byte, 16), Hlc: uint64(causal.HLC(millis << 16))}
	reply.Digest[0] = digest
	if !r.GetDigestOnly() {
		reply.Item = getResponseWith(clientCoordinated, expires)
	}
	return reply
}

func (n *directReadNode) serveDirectRead(ctx context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
	if string(r.GetNodeId()) != string(n.id[:]) || r.GetBucketId() != 7 || r.GetColumn() != 3 ||
		r.GetBucket() != bucket {
		n.misroutedReads.Add(1)
	}
	if r.GetDigestOnly() {
		n.digestReads.Add(1)
	} else {
		n.fullReads.Add(1)
	}
	if handler := n.directReadHandler.Load(); handler != nil {
		return (*handler)(ctx, r)
	}
	return directReadReply(r, 1, 1000, 0), nil
}

// Session serves calls concurrently and sends each reply as soon as it is ready.
func (n *directReadNode) Session(st grpc.BidiStreamingServer[pb.SessionRequests, pb.SessionReplies]) error {
	var sending sync.Mutex
	var calls sync.WaitGroup
	defer calls.Wait()
	for {
		frame, err := st.Recv()
		if err != nil {
			return nil // the client has gone
		}
		for _, r := range frame.GetRequests() {
			calls.Go(func() {
				reply := &pb.SessionReply{Id: r.GetId()}
				if r.GetOwn() != nil {
					own, err := n.serveDirectRead(st.Context(), r.GetOwn())
					reply.Body, reply.Error = &pb.SessionReply_Own{Own: own}, status.Convert(err).Proto()
					if err == nil {
						reply.Error = nil
					}
				} else {
					got, _ := n.Get(st.Context(), r.GetGet())
					reply.Body = &pb.SessionReply_Get{Get: got}
				}
				sending.Lock()
				defer sending.Unlock()
				_ = st.Send(&pb.SessionReplies{Replies: []*pb.SessionReply{reply}}) // the client may have gone
			})
		}
	}
}

// rejectDirectRead rejects a client-coordinated read and directs the client to use Get instead.
func rejectDirectRead(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
	st, err := status.New(codes.Unavailable, "the owners are others").WithDetails(&errdetails.ErrorInfo{
		Domain: "starling", Reason: "NOT_READY", Metadata: map[string]string{"ask_again_by": "Get"},
	})
	return nil, errors.Join(err, st.Err())
}

// hangDirectRead blocks until the call is canceled.
func hangDirectRead(ctx context.Context, _ *pb.OwnRequest) (*pb.OwnReply, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

// delayedDirectRead returns a handler that replies after d.
func delayedDirectRead(d time.Duration) func(context.Context, *pb.OwnRequest) (*pb.OwnReply, error) {
	return func(ctx context.Context, r *pb.OwnRequest) (*pb.OwnReply, error) {
		select {
		case <-time.After(d):
		case <-ctx.Done():
		}
		return directReadReply(r, 1, 1000, 0), nil
	}
}
