package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/emptypb"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// sendFunc sends one attempt to a node, and returns the response.
type sendFunc func(ctx context.Context, node int) (proto.Message, error)

// errConnectionLost leaves the outcome of an attempt unknown.
var errConnectionLost = status.Error(codes.Unavailable, "sim: the connection was lost")

// relay stands between a caller and a node. It delays, repeats or misdirects the attempt as the item's trial says.
func (w *lateWorkload) relay(ctx context.Context, partition string, node int, send sendFunc) (proto.Message, error) {
	open, ok := w.openCalls.Load(partition)
	if !ok {
		return send(ctx, node)
	}
	t := open.(*lateTrial)
	t.mu.Lock()
	t.numAttempts++
	n := t.numAttempts
	t.mu.Unlock()
	if n == 2 {
		close(t.retried)
	}
	switch {
	case n == 1 && t.request == delayedFirst, n == 2 && t.request == delayedRetry:
		ctx, cancel := context.WithTimeout(ctx, t.patience)
		defer cancel()
		select {
		case r := <-w.sendLate(t, send):
			return r.response, r.err
		case <-ctx.Done():
			return nil, errConnectionLost
		}
	case n == 1 && t.request == delayedRetry:
		return w.provokeRetry(ctx, t, node, send)
	case n == 1 && t.request == delayedCopy:
		w.sendLate(t, send)
	case n == 1 && t.request == delayedForward:
		node = w.nonOwner(t)
	}
	response, err := send(ctx, node)
	w.trace.add(hostID(node), "attempt %d of %v: %v", n, t.key, describeResult(response, err))
	return response, err
}

// provokeRetry loses a first attempt or its response. The Go client leaves a silent attempt open, so it may instead get
// the response after it has sent the retry.
func (w *lateWorkload) provokeRetry(ctx context.Context, t *lateTrial, node int, send sendFunc) (proto.Message, error) {
	if choose(t, true, false, false) {
		return nil, errConnectionLost
	}
	response, err := send(ctx, node)
	w.trace.add(hostID(node), "attempt 1 of %v, with a late response: %v", t.key, describeResult(response, err))
	if t.caller == promisingCaller && choose(t, true, false) {
		select {
		case <-t.retried:
			return response, err
		case <-ctx.Done():
		}
	}
	return nil, errConnectionLost
}

type attemptResult struct {
	response proto.Message
	err      error
}

// sendLate sends an attempt to the trial's late node after the trial's delay, whatever its caller does meanwhile.
func (w *lateWorkload) sendLate(t *lateTrial, send sendFunc) <-chan attemptResult {
	result := make(chan attemptResult, 1)
	t.mu.Lock()
	t.isDelayed = true
	node := t.lateNode
	t.mu.Unlock()
	w.inFlight.Go(func() {
		response, err := w.deliverLate(w.deliveries, t, node, send)
		result <- attemptResult{response, err}
	})
	return result
}

// deliverLate waits for the trial's delay, sends a request, and counts what became of it.
func (w *lateWorkload) deliverLate(ctx context.Context, t *lateTrial, node int, send sendFunc) (proto.Message, error) {
	sent := time.Now()
	delay, end := t.delay, (<-chan struct{})(nil)
	if delay == untilLaterWrite {
		delay, end = causal.RetryWindow, t.over
	}
	timer := time.NewTimer(min(delay, time.Until(w.log.start.Add(w.plan.Duration+w.plan.LateAttempts.Overtime))))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-end:
	case <-ctx.Done():
		return nil, errConnectionLost
	}
	t.mu.Lock()
	hasReturned := !t.returned.IsZero()
	t.mu.Unlock()
	delay = time.Since(sent)
	// A timeout is relative, so it begins when the node reads the request.
	ctx, cancel := context.WithTimeout(ctx, lateCallTimeout)
	defer cancel()
	response, err := send(ctx, node)
	w.trace.add(hostID(node), "the %s of %v, %v late: %v", t.request, t.key, delay, describeResult(response, err))
	if hasReturned {
		w.countLateArrival(t, delay, response, err)
	}
	return response, err
}

// countLateArrival counts a request that has reached its node after its call had returned.
func (w *lateWorkload) countLateArrival(t *lateTrial, delay time.Duration, response proto.Message, err error) {
	w.coverage.Reach(pathLate(t.request), 1)
	if delay > causal.RetryWindow/4 {
		w.coverage.Reach(pathVeryLate, 1)
	}
	isFound := err == nil && writeResponseIn(response).GetRepeated()
	if isFound {
		w.coverage.Reach(pathLateFound, 1)
	} else if isUnproven(err) {
		w.coverage.Reach(pathLateRefused, 1)
	}
	hadPromise := t.caller == promisingCaller || t.caller == declaringCaller && t.kind != lateTouch && t.request != delayedRetry
	if hadPromise && (isFound || isUnproven(err)) {
		w.coverage.Reach(pathLateLapsed, 1)
	}
}

// writeResponseIn returns the response to a put, touch or delete, which may be nested in m.
func writeResponseIn(m proto.Message) *pb.PutResponse {
	switch m := m.(type) {
	case *pb.PutResponse:
		return m
	case *pb.DeleteResponse:
		return asPutResponse(m)
	case interface {
		GetPut() *pb.PutResponse
		GetDelete() *pb.DeleteResponse
	}:
		return cmp.Or(m.GetPut(), asPutResponse(m.GetDelete()))
	}
	return nil
}

func describeResult(response proto.Message, err error) string {
	if err != nil {
		return err.Error()
	}
	r := writeResponseIn(response)
	return fmt.Sprintf("dot %v, repeated %t, %d fallbacks", dotOf(r.GetDot()), r.GetRepeated(), r.GetFallbacks())
}

// isUnproven reports whether a node has refused an attempt for which it has no proof.
func isUnproven(err error) bool {
	if _, isStatus := status.FromError(err); !isStatus {
		return rpcerr.From(err).Metadata["unproven"] != ""
	}
	for _, d := range status.Convert(err).Details() {
		if info, ok := d.(*errdetails.ErrorInfo); ok && info.GetMetadata()["unproven"] != "" {
			return true
		}
	}
	return false
}

// wrapForwarded returns a member's node.Options.WrapForwarded, which delays the first forward of some trials.
func (c *cluster) wrapForwarded(m *member) func(context.Context, node.ForwardFunc) node.ForwardFunc {
	return func(running context.Context, serve node.ForwardFunc) node.ForwardFunc {
		return func(ctx context.Context, f *peerpb.Forward) (*peerpb.ForwardReply, error) {
			w := c.late.Load()
			t := w.takeForward(f, int(m.host))
			if t == nil {
				return serve(ctx, f)
			}
			defer w.inFlight.Done()
			ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
			defer cancel()
			defer context.AfterFunc(running, cancel)()
			defer context.AfterFunc(w.deliveries, cancel)()
			response, err := w.deliverLate(ctx, t, int(m.host), func(ctx context.Context, _ int) (proto.Message, error) {
				return serve(ctx, f)
			})
			reply, _ := response.(*peerpb.ForwardReply)
			return reply, err
		}
	}
}

// takeForward returns the trial that delays f, or nil. It adds a delayed forward to inFlight. w may be nil.
func (w *lateWorkload) takeForward(f *peerpb.Forward, node int) *lateTrial {
	if w == nil {
		return nil
	}
	key := cmp.Or(f.GetPut().GetKey(), f.GetDelete().GetKey(), f.GetTouch().GetKey())
	open, ok := w.openCalls.Load(string(key.GetPartitionKey()))
	if !ok {
		return nil
	}
	t := open.(*lateTrial)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.request != delayedForward || t.isDelayed {
		return nil
	}
	t.isDelayed, t.lateNode = true, node
	w.inFlight.Add(1)
	return t
}

// firstProxyPort is the port on clientHost of the proxy for the first node.
const firstProxyPort = 8000

// openClient starts a proxy for each node, and returns a client that uses them. A delay of the client's connections would
// also hold back its other calls, and deliver each request together with its cancellation.
func (w *lateWorkload) openClient(ctx context.Context) (*client.Client, error) {
	var addrs []string
	proxyAddrs := map[string]string{}
	for i, m := range w.c.members {
		addr := fmt.Sprintf("%s:%d", clientHost.ip(), firstProxyPort+i)
		listener, err := w.c.network.ListenTCP(addr)
		if err != nil {
			return nil, err
		}
		proxy := grpc.NewServer(grpc.UnknownServiceHandler(lateProxy{w, i}.serve), grpc.WaitForHandlers(true),
			grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: time.Millisecond, PermitWithoutStream: true}))
		go func() { _ = proxy.Serve(listener) }() // Stop waits for it
		w.proxies, addrs, proxyAddrs[m.cfg.ClientAddr] = append(w.proxies, proxy), append(addrs, m.cfg.ClientAddr), addr
	}
	return client.Open(ctx, addrs[:w.plan.Nodes], client.DialWith(func(ctx context.Context, addr string) (net.Conn, error) {
		return w.c.dialClient(ctx, proxyAddrs[addr])
	}))
}

// lateProxy passes the Go client's writes for one node to lateWorkload.relay, and all other calls to the node.
type lateProxy struct {
	w    *lateWorkload
	node int
}

func (p lateProxy) serve(_ any, stream grpc.ServerStream) error {
	method, _ := grpc.MethodFromServerStream(stream)
	if method == pb.KV_Session_FullMethodName {
		return p.serveSession(stream)
	}
	var request, response proto.Message = new(emptypb.Empty), new(emptypb.Empty) // which keep unknown fields
	switch method[strings.LastIndex(method, "/")+1:] {
	case "Put":
		request, response = new(pb.PutRequest), new(pb.PutResponse)
	case "Delete":
		request, response = new(pb.DeleteRequest), new(pb.DeleteResponse)
	case "Touch":
		request, response = new(pb.TouchRequest), new(pb.PutResponse)
	}
	if err := stream.RecvMsg(request); err != nil {
		return err
	}
	var key *pb.ItemKey
	if write, ok := request.(interface{ GetKey() *pb.ItemKey }); ok {
		key = write.GetKey()
	}
	got, err := p.w.relay(stream.Context(), string(key.GetPartitionKey()), p.node,
		func(ctx context.Context, node int) (proto.Message, error) {
			return response, p.w.c.members[node].conn.Invoke(ctx, method, request, response)
		})
	if err != nil {
		return err
	}
	return stream.SendMsg(got)
}

// serveSession relays each request of a session on its own.
func (p lateProxy) serveSession(stream grpc.ServerStream) error {
	var calls sync.WaitGroup
	defer calls.Wait()
	sending := make(chan struct{}, 1)
	for {
		frame := new(pb.SessionRequests)
		if err := stream.RecvMsg(frame); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		for _, request := range frame.GetRequests() {
			calls.Go(func() {
				replies := &pb.SessionReplies{Replies: []*pb.SessionReply{p.relayFromSession(stream.Context(), request)}}
				sending <- struct{}{}
				_ = stream.SendMsg(replies) // RecvMsg fails too
				<-sending
			})
		}
	}
}

func (p lateProxy) relayFromSession(ctx context.Context, request *pb.SessionRequest) *pb.SessionReply {
	ctx, cancel := context.WithTimeout(ctx, 2*lateCallTimeout)
	defer cancel()
	key := cmp.Or(request.GetPut().GetKey(), request.GetDelete().GetKey())
	reply, err := p.w.relay(ctx, string(key.GetPartitionKey()), p.node, func(ctx context.Context, node int) (proto.Message, error) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		stream, err := p.w.c.kv(node).Session(ctx)
		if err != nil {
			return nil, err
		}
		_ = stream.Send(&pb.SessionRequests{Requests: []*pb.SessionRequest{request}}) // Recv reports why the stream has ended
		for {
			replies, err := stream.Recv()
			if err != nil {
				return nil, errConnectionLost
			}
			for _, reply := range replies.GetReplies() {
				return reply, status.ErrorProto(reply.GetError())
			}
		}
	})
	if err != nil {
		return &pb.SessionReply{Id: request.GetId(), Error: status.Convert(err).Proto()}
	}
	return reply.(*pb.SessionReply)
}
