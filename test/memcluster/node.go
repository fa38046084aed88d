package memcluster

import (
	"context"
	"errors"
	"io"
	"path"
	"strconv"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Intercept is a hook that may inspect or modify a request before the node receives it, or a reply
// before the client does. If it returns an error, the client receives that error instead. It may
// block until ctx is done.
type Intercept func(ctx context.Context, method string, message any) error

// Node is a real node behind a gRPC proxy, which intercepts client requests and replies.
type Node struct {
	Name, Addr string

	cluster *Cluster
	options node.Options // for Restart
	real    *node.Node
	conn    *grpc.ClientConn // from the proxy to the node
	proxy   *grpc.Server
	serving sync.WaitGroup

	mu                     sync.Mutex
	requestHook, replyHook Intercept
	callsByMethod          map[string]int
}

// Real returns the node behind the interceptors.
func (n *Node) Real() *node.Node { return n.real }

// Stop kills the node. It is idempotent.
func (n *Node) Stop() {
	n.proxy.Stop()
	n.serving.Wait()
	_ = n.conn.Close() // fails if already closed
	expiredCtx, cancel := context.WithDeadline(context.Background(), time.Unix(0, 0))
	defer cancel()
	_ = n.real.Close(expiredCtx) // do not drain requests
}

// Intercept sets the node's request interceptor. A nil f removes it.
func (n *Node) Intercept(f Intercept) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.requestHook = f
}

// InterceptReplies sets the node's reply interceptor, which is called once per page for scans. A nil f removes
// it.
func (n *Node) InterceptReplies(f Intercept) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.replyHook = f
}

// Calls returns how many requests for a method ("Put", "Get", ...) reached the proxy. Each item of
// a BatchPut also counts as a Put.
func (n *Node) Calls(method string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.callsByMethod[method]
}

// onRequest counts a request and runs the request interceptor.
func (n *Node) onRequest(ctx context.Context, method string, m any) error {
	n.mu.Lock()
	n.callsByMethod[method]++
	before := n.requestHook
	n.mu.Unlock()
	if before == nil {
		return nil
	}
	return before(ctx, method, m)
}

// onReply applies liveness overrides and runs the reply interceptor.
func (n *Node) onReply(ctx context.Context, method string, m any) error {
	n.cluster.overrideLiveness(m)
	n.mu.Lock()
	after := n.replyHook
	n.mu.Unlock()
	if after == nil {
		return nil
	}
	return after(ctx, method, m)
}

// serve is the proxy's handler for all methods.
func (n *Node) serve(_ any, stream grpc.ServerStream) error {
	fullMethod, _ := grpc.MethodFromServerStream(stream)
	if fullMethod == pb.KV_Session_FullMethodName {
		return n.serveSession(&grpc.GenericServerStream[pb.SessionRequests, pb.SessionReplies]{ServerStream: stream})
	}
	request, _, err := newMessages(fullMethod)
	if err != nil {
		return status.Error(codes.Unimplemented, err.Error())
	}
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	return n.relay(stream.Context(), fullMethod, request, func(reply proto.Message) error {
		return stream.SendMsg(reply)
	})
}

// newMessages returns an empty request and an empty reply of a method.
func newMessages(fullMethod string) (request, reply proto.Message, err error) {
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(
		protoreflect.FullName(strings.ReplaceAll(fullMethod[1:], "/", ".")))
	if err != nil {
		return nil, nil, err
	}
	method := found.(protoreflect.MethodDescriptor)
	in, inErr := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
	out, outErr := protoregistry.GlobalTypes.FindMessageByName(method.Output().FullName())
	if err := errors.Join(inErr, outErr); err != nil {
		return nil, nil, err
	}
	return in.New().Interface(), out.New().Interface(), nil
}

// relay forwards a request to the node and passes each reply to send.
func (n *Node) relay(
	ctx context.Context, fullMethod string, request proto.Message, send func(proto.Message) error,
) error {
	method := path.Base(fullMethod)
	if err := n.onRequest(ctx, method, request); err != nil {
		return err
	}
	if batch, ok := request.(*pb.BatchPutRequest); ok {
		send = n.interceptBatch(ctx, batch, send)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := n.conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, fullMethod)
	if err != nil {
		return err
	}
	if err := errors.Join(stream.SendMsg(request), stream.CloseSend()); err != nil {
		return err
	}
	for {
		_, reply, err := newMessages(fullMethod)
		if err == nil {
			err = stream.RecvMsg(reply)
		}
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			err = n.onReply(ctx, method, reply)
		}
		if err == nil {
			err = send(reply)
		}
		if err != nil {
			return err
		}
	}
}

// interceptBatch intercepts each item of a batch as a Put and removes the rejected items. The
// returned function merges their errors into the reply.
func (n *Node) interceptBatch(
	ctx context.Context, batch *pb.BatchPutRequest, send func(proto.Message) error,
) func(proto.Message) error {
	all := batch.GetItems()
	results := make([]*pb.BatchPutResult, len(all))
	batch.Items = nil
	for i, item := range all {
		if err := n.onRequest(ctx, "Put",
			&pb.PutRequest{Key: item.GetKey(), RequestId: item.GetRequestId()}); err != nil {
			results[i] = &pb.BatchPutResult{Result: &pb.BatchPutResult_Error{Error: status.Convert(err).Proto()}}
			continue
		}
		batch.Items = append(batch.Items, item)
	}
	return func(reply proto.Message) error {
		r := reply.(*pb.BatchPutResponse)
		for i := range results {
			if results[i] == nil {
				results[i], r.Results = r.Results[0], r.Results[1:]
			}
		}
		r.Results = results
		return send(r)
	}
}

// serveSession forwards each call of a session stream as a separate RPC.
func (n *Node) serveSession(stream grpc.BidiStreamingServer[pb.SessionRequests, pb.SessionReplies]) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	var sending sync.Mutex
	for {
		frame, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		for _, c := range frame.GetRequests() {
			calls.Go(func() {
				reply := n.relaySessionCall(ctx, c)
				sending.Lock()
				defer sending.Unlock()
				// Send fails only if the stream has ended, and then the reply is not needed.
				_ = stream.Send(&pb.SessionReplies{Replies: []*pb.SessionReply{reply}})
			})
		}
	}
}

// relaySessionCall forwards one call of a session stream.
func (n *Node) relaySessionCall(ctx context.Context, c *pb.SessionRequest) *pb.SessionReply {
	if us := c.GetTimeoutUs(); us > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(us)*time.Microsecond)
		defer cancel()
	}
	reply := &pb.SessionReply{Id: c.GetId()}
	var err error
	switch body := c.GetBody().(type) {
	case *pb.SessionRequest_Get:
		err = n.relay(ctx, pb.KV_Get_FullMethodName, body.Get, func(m proto.Message) error {
			reply.Body = &pb.SessionReply_Get{Get: m.(*pb.GetResponse)}
			return nil
		})
	case *pb.SessionRequest_Put:
		err = n.relay(ctx, pb.KV_Put_FullMethodName, body.Put, func(m proto.Message) error {
			reply.Body = &pb.SessionReply_Put{Put: m.(*pb.PutResponse)}
			return nil
		})
	case *pb.SessionRequest_Delete:
		err = n.relay(ctx, pb.KV_Delete_FullMethodName, body.Delete, func(m proto.Message) error {
			reply.Body = &pb.SessionReply_Delete{Delete: m.(*pb.DeleteResponse)}
			return nil
		})
	case *pb.SessionRequest_Change:
		err = n.relay(ctx, pb.KV_Change_FullMethodName, body.Change, func(m proto.Message) error {
			reply.Body = &pb.SessionReply_Change{Change: m.(*pb.ChangeResponse)}
			return nil
		})
	default: // reply like an older release, so that tests see every client read as a Get
		err = ServerError(codes.InvalidArgument, pb.Reason_REASON_INVALID_ARGUMENT,
			"this node's version does not know this kind of call")
	}
	if err != nil {
		st, ok := status.FromError(err)
		if !ok {
			st = status.FromContextError(err) // as gRPC does
		}
		return &pb.SessionReply{Id: c.GetId(), Error: st.Proto()}
	}
	return reply
}

// ServerError builds an error in the server's format. counts is either empty or the required, received
// and live replica counts.
func ServerError(code codes.Code, reason pb.Reason, message string, counts ...int) error {
	info := &errdetails.ErrorInfo{Domain: "starling", Reason: reason.String()[len("REASON_"):]}
	if len(counts) == 3 {
		info.Metadata = map[string]string{
			"required": strconv.Itoa(counts[0]), "received": strconv.Itoa(counts[1]), "live": strconv.Itoa(counts[2]),
		}
	}
	st, err := status.New(code, message).WithDetails(info)
	if err != nil {
		return err
	}
	return st.Err()
}
