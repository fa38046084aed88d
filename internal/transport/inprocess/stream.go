package inprocess

import (
	"cmp"
	"context"
	"io"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/transport/frames"
)

type streamHandler struct {
	grpc.StreamDesc
	impl any
}

// NewStream implements grpc.ClientConnInterface for server-streaming methods. As with gRPC, the caller
// must either cancel ctx or receive until it gets an error.
//
// A stream has no buffer and does not read ahead: after each reply, the handler is blocked until the
// caller asks for the next one.
func (c *Conn) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	h, found := c.streams[method]
	if !found {
		return nil, status.Errorf(codes.Unimplemented, "%s cannot be called in-process", method)
	}
	s := &stream{
		ctx: ctx, request: make(chan proto.Message, 1), replies: make(chan proto.Message),
		replyConsumed: make(chan struct{}),
	}
	handlers, ok := ctx.Value(streamHandlersKey{}).(*sync.WaitGroup)
	if !ok {
		handlers = &c.handlerWG
	}
	handlers.Go(func() {
		defer close(s.replies)
		info := &grpc.StreamServerInfo{FullMethod: method, IsServerStream: true}
		s.err = cmp.Or(toStatus(c.interceptor.StreamInterceptor(h.impl, serverStream{s}, info, h.Handler)), io.EOF)
	})
	return clientStream{s}, nil
}

type streamHandlersKey struct{}

// WithStreams returns a context that owns the streams opened with it, so Conn.Wait does not wait for
// them. closeStreams cancels the context and waits until their handlers have returned.
func WithStreams(ctx context.Context) (_ context.Context, closeStreams func()) {
	handlers := new(sync.WaitGroup)
	ctx, cancel := context.WithCancel(context.WithValue(ctx, streamHandlersKey{}, handlers))
	return ctx, func() {
		cancel()
		handlers.Wait()
	}
}

// Wait blocks until the handlers of all streams and detached calls have returned. It must not run
// concurrently with NewStream or Invoke.
func (c *Conn) Wait() { c.handlerWG.Wait() }

// stream is the state shared by both ends of a streaming call.
type stream struct {
	ctx           context.Context
	request       chan proto.Message
	replies       chan proto.Message // closed when the handler has returned
	replyConsumed chan struct{}      // signals that the caller has finished with the previous reply
	err           error              // the call's result; set before replies is closed
}

func (s *stream) Context() context.Context { return s.ctx }

// clientStream implements grpc.ClientStream.
type clientStream struct{ *stream }

func (clientStream) Header() (metadata.MD, error) { return nil, nil }
func (clientStream) Trailer() metadata.MD         { return nil }
func (clientStream) CloseSend() error             { return nil }

func (s clientStream) SendMsg(m any) error {
	select {
	case s.request <- proto.Clone(m.(proto.Message)):
		return nil
	default:
		return status.Error(codes.Internal, "a server-streaming call must have exactly one request message")
	}
}

func (s clientStream) RecvMsg(m any) error {
	for {
		select {
		case s.replyConsumed <- struct{}{}:
		case reply, open := <-s.replies:
			if !open {
				return s.err
			}
			proto.Merge(m.(proto.Message), reply)
			return nil
		case <-s.ctx.Done():
			return toStatus(s.ctx.Err())
		}
	}
}

// serverStream implements grpc.ServerStream. As with gRPC, a handler must not modify a message that
// it has sent.
type serverStream struct{ *stream }

var errNoMetadata = status.Error(codes.Unimplemented, "in-process streams carry no response metadata")

func (serverStream) SetHeader(metadata.MD) error  { return errNoMetadata }
func (serverStream) SendHeader(metadata.MD) error { return errNoMetadata }
func (serverStream) SetTrailer(metadata.MD)       {}

func (s serverStream) RecvMsg(m any) error {
	select {
	case request := <-s.request:
		return decodeRequest(m, request)
	case <-s.ctx.Done():
		return toStatus(s.ctx.Err())
	}
}

func (s serverStream) SendMsg(m any) error {
	if large, ok := m.(*frames.TrackedMessage); ok {
		defer large.OnRelease()
		m = large.Message
	}
	select {
	case s.replies <- m.(proto.Message):
	case <-s.ctx.Done():
		return toStatus(s.ctx.Err())
	}
	select {
	case <-s.replyConsumed:
	case <-s.ctx.Done(): // the reply was delivered, so this send succeeded
	}
	return nil
}
