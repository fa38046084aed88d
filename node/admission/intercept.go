package admission

import (
	"context"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// UnaryInterceptor is the unary gRPC interceptor of the client port. It passes each call through
// Enter.
func (g *Gate) UnaryInterceptor(
	ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler,
) (any, error) {
	if err := g.checkClusterID(ctx); err != nil {
		return nil, err
	}
	method, admitted := unwrapSessionGuarantee(info.FullMethod, req)
	ctx, done, err := g.Enter(ctx, method, admitted)
	if err != nil {
		return nil, err
	}
	reply, err := handle(ctx, req)
	g.RecordLoad(ctx, admitted, reply, err)
	g.ChargeResponse(ctx, admitted, reply, err)
	return reply, done(err)
}

// StreamInterceptor is the streaming gRPC interceptor of the client port. It passes each call
// through Enter and cancels it at shutdown, since the stream might otherwise never end. Streams
// have no overall deadline; their handlers set one per operation.
//
// A KV.Session stream multiplexes many calls, and is only authenticated here. Its handler passes
// each call through admission control and drains the calls at shutdown.
func (g *Gate) StreamInterceptor(
	srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler,
) error {
	if err := g.checkClusterID(stream.Context()); err != nil {
		return err
	}
	if _, err := g.authenticateOrDeny(stream.Context(), info.FullMethod); err != nil {
		return err
	}
	if info.FullMethod == pb.KV_Session_FullMethodName {
		return handle(srv, stream)
	}
	ctx, cancel := context.WithCancel(stream.Context())
	defer cancel()
	defer context.AfterFunc(g.opts.Stopping, cancel)()
	s := &gatedStream{ServerStream: stream, ctx: ctx, gate: g, method: info.FullMethod}
	err := handle(srv, s)
	s.meter.settle(0)
	if s.finishCall != nil {
		err = s.finishCall(err)
	}
	if err != nil && g.opts.Stopping.Err() != nil {
		return rpcerr.NotReady("node %s is stopping", g.opts.NodeName)
	}
	return err
}

// gatedStream is a server stream that passes its first message through Enter.
type gatedStream struct {
	grpc.ServerStream
	ctx        context.Context // canceled when the stream ends or the node begins to stop
	gate       *Gate
	method     string
	meter      *streamMeter      // nil unless a data request has been admitted
	req        any               // the request; nil until it is received
	finishCall func(error) error // the done callback from Gate.Enter; nil until the call is admitted
}

func (s *gatedStream) Context() context.Context { return s.ctx }

// RecvMsg receives a message and, if the call has not been admitted yet, admits it.
func (s *gatedStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil && s.finishCall == nil {
		var admitted context.Context
		admitted, s.finishCall, err = s.gate.Enter(s.ctx, s.method, m)
		s.req = m
		if err == nil && numRequestItems(m) > 0 {
			s.ctx = context.WithValue(s.ctx, callerKey{}, CallerName(admitted))
			s.gate.recordItems(s.ctx, m, nil)
			s.meter = &streamMeter{Context: s.ctx, gate: s.gate, bucket: requestItem(m, 0).bucket}
			s.ctx = s.meter
		}
	}
	return err
}

// SendMsg reauthorizes the caller before each reply, because a permission can be revoked while the
// stream is open.
func (s *gatedStream) SendMsg(m any) error {
	ctx, err := s.gate.authorize(s.ctx, s.method, s.req)
	if err != nil {
		return err
	}
	message := m
	if large, ok := m.(*frames.TrackedMessage); ok {
		message = large.Message
	}
	if err := s.gate.paceStream(ctx, message); err != nil {
		return err
	}
	s.meter.settle(responseBytes(message))
	s.gate.recordSiblings(ctx, s.req, message)
	return s.ServerStream.SendMsg(m)
}
