package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Limits of the KV.Session gRPC stream, which multiplexes single-item calls to a node. Each message
// on the stream is a batch of calls, called a frame. maxSessionCalls and maxFrameBytes are part of
// the protocol and are documented in kv.proto.
const (
	maxSessionCalls = 1024 // limits both the calls in flight and the calls in one frame
	maxFrameBytes   = 1 << 20
	// maxQueuedCalls and maxQueuedBytes limit the calls that queue while the node applies
	// backpressure.
	maxQueuedCalls = 4096
	maxQueuedBytes = 64 << 20
	// maxSessionRequestBytes is the size limit for a request on the shared stream. Larger requests
	// use unary RPCs, because they would cause head-of-line blocking.
	maxSessionRequestBytes = 256 << 10
	// largeValuesUnaryDuration is how long to use unary Get RPCs for a bucket after one of its
	// values was too large for the shared stream. Values in a bucket tend to have similar sizes.
	largeValuesUnaryDuration = 10 * time.Second
)

// sessionMux multiplexes the single-item calls to one node over one KV.Session gRPC stream, which is
// much cheaper for both sides than a stream per call. It is unrelated to the exported Session type,
// which provides session guarantees.
//
// The stream is opened by the first call, and reopened by the first call after it breaks; gRPC
// controls the reconnect backoff. Calls can be queued while the stream is connecting. Each stream
// has two goroutines: run, which owns the stream and writes to it, and a reader.
//
// Only gets, puts, deletes and conditional writes use the stream. All other calls use unary RPCs, including
// touches, counter increments and calls with a session token. So does a call whose request exceeds
// maxSessionRequestBytes or whose reply exceeds 1 MiB.
type sessionMux struct {
	openStream func(ctx context.Context) (sessionStream, error)
	// goroutines tracks the stream's goroutines. All of a Client's streams share this WaitGroup.
	goroutines *sync.WaitGroup
	// received counts the bytes and replies of the connection, including those of unary RPCs.
	received trafficMeter
	// disabled is true if all calls use unary RPCs, because the Client runs inside a node.
	disabled bool
	// credential supplies the bearer token. tokenGeneration identifies the token with which the
	// stream was opened; see credential.generation.
	credential      *credential
	tokenGeneration atomic.Uint64
	// traceparent returns the W3C traceparent header for a call. It is Tracer.Parent, and may be
	// nil.
	traceparent func(context.Context) string
	// unaryGetUntilByBucket maps the name of a bucket with large values to a time.Time. Until that
	// time, Get calls on the bucket use unary RPCs instead of the stream.
	unaryGetUntilByBucket sync.Map

	mu           sync.Mutex
	closed       bool
	cancel       context.CancelFunc // cancels the stream; nil if there is none
	queue        []*sessionCall
	queuedBytes  int                     // total size of the calls in queue
	inFlight     map[uint64]*sessionCall // sent calls that await a reply, by call ID
	lastCallID   uint64
	wakeWriterCh chan struct{} // wakes writeLoop when a call is queued or leaves inFlight
}

type sessionStream = grpc.BidiStreamingClient[pb.SessionRequests, pb.SessionReplies]

// These errors make the caller fall back to a unary RPC. errUseUnary means that the stream cannot
// carry the request. errRetryAsUnaryGet means that the node asked for a unary Get instead, because
// the reply is too large for the stream or the node cannot serve a client-coordinated read.
var (
	errUseUnary        = errors.New("the request cannot be sent on a session")
	errRetryAsUnaryGet = errors.New("the reply is too large for a session")
)

// statusClosing is the status of a call whose connection was closed by the client.
var statusClosing = status.New(codes.Canceled, "the connection is closing")

// sessionError is the error of a call on a KV.Session stream that received an error reply or no
// reply.
type sessionError struct {
	status *status.Status
	// maybeSent is true if the request may have reached the node.
	maybeSent bool
}

func (e *sessionError) Error() string { return e.status.String() }

// GRPCStatus makes a sessionError indistinguishable from the error of a unary RPC.
func (e *sessionError) GRPCStatus() *status.Status { return e.status }

// maybeSentOnStream reports whether a call that failed on a KV.Session stream may have reached its
// node.
func maybeSentOnStream(err error) bool {
	var e *sessionError
	return errors.As(err, &e) && e.maybeSent
}

// Request kinds, which are field numbers in SessionRequest.
const (
	fieldGet              protowire.Number = 3
	fieldPut              protowire.Number = 4
	fieldDelete           protowire.Number = 5
	fieldConditionalWrite protowire.Number = 8
)

// sendGet sends one attempt of a get, over the node's KV.Session stream if possible. sendPut and
// sendDelete do the same for writes.
func (e *endpoint) sendGet(ctx context.Context, r *pb.GetRequest, opts ...grpc.CallOption) (*pb.GetResponse, error) {
	if e.mux.hasLargeValues(r.GetBucket()) {
		return e.sendLargeGet(ctx, r, opts)
	}
	reply, err := sendOnStreamOrUnary(ctx, e, fieldGet, r, (*pb.SessionReply).GetGet, e.kv.Get, opts)
	if errors.Is(err, errRetryAsUnaryGet) {
		e.mux.unaryGetUntilByBucket.Store(r.GetBucket(), time.Now().Add(largeValuesUnaryDuration))
		return e.sendLargeGet(ctx, r, opts)
	}
	return reply, err
}

// sendLargeGet sends a get whose reply is probably large, unless an earlier attempt is receiving it already.
func (e *endpoint) sendLargeGet(ctx context.Context, r *pb.GetRequest, opts []grpc.CallOption) (*pb.GetResponse, error) {
	awaitSilenceOf(ctx, historyOf(ctx).open)
	return e.kv.Get(ctx, r, opts...)
}

// hasLargeValues reports whether a recent reply for the bucket was too large for the KV.Session
// stream.
func (s *sessionMux) hasLargeValues(bucket string) bool {
	until, large := s.unaryGetUntilByBucket.Load(bucket)
	return large && time.Now().Before(until.(time.Time))
}

func (e *endpoint) sendPut(ctx context.Context, r *pb.PutRequest, opts ...grpc.CallOption) (*pb.PutResponse, error) {
	return sendOnStreamOrUnary(ctx, e, fieldPut, r, (*pb.SessionReply).GetPut, e.kv.Put, opts)
}

func (e *endpoint) sendDelete(
	ctx context.Context, r *pb.DeleteRequest, opts ...grpc.CallOption,
) (*pb.DeleteResponse, error) {
	return sendOnStreamOrUnary(ctx, e, fieldDelete, r, (*pb.SessionReply).GetDelete, e.kv.Delete, opts)
}

// sendOnStreamOrUnary sends one attempt of a single-item call over e's KV.Session stream, or as a
// unary RPC if the stream cannot carry it. body extracts the typed response from a reply on the
// stream.
func sendOnStreamOrUnary[Q proto.Message, R any](ctx context.Context, e *endpoint, kind protowire.Number, request Q,
	body func(*pb.SessionReply) *R, unary func(context.Context, Q, ...grpc.CallOption) (*R, error),
	opts []grpc.CallOption,
) (*R, error) {
	size := wire.Size(request)
	if !e.mux.canSend(size) {
		return unary(ctx, request, opts...)
	}
	reply, err := e.mux.roundTrip(ctx, newSessionCall(kind, request, size))
	if errors.Is(err, errUseUnary) {
		return unary(ctx, request, opts...)
	}
	if err != nil {
		return nil, err
	}
	if got := body(reply); got != nil {
		return got, nil
	}
	return nil, &sessionError{
		status: status.New(codes.Internal, "the node returned an unexpected reply type"), maybeSent: true,
	}
}

// canSend reports whether a request of the given size in bytes can be sent on the KV.Session
// stream.
func (s *sessionMux) canSend(size int) bool {
	return size <= maxSessionRequestBytes && !s.disabled && s.checkBearerTokenOrDrain()
}

// checkBearerTokenOrDrain reports whether s can accept a new call. It returns false while the open
// stream uses an outdated bearer token, and closes that stream once its calls have finished. The
// next call then opens a stream with the current token.
func (s *sessionMux) checkBearerTokenOrDrain() bool {
	if s.tokenGeneration.Load() == s.credential.currentGeneration() {
		return true
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.cancel != nil && len(s.queue) == 0 && len(s.inFlight) == 0 {
		s.cancel()
	}
	return s.cancel == nil
}

// roundTrip sends a call and waits for its reply. If ctx is done first, the node continues until the
// request's deadline and the reply is discarded. The error is errUseUnary, errRetryAsUnaryGet or a
// *sessionError.
func (s *sessionMux) roundTrip(ctx context.Context, c *sessionCall) (*pb.SessionReply, error) {
	if err := ctx.Err(); err != nil {
		return nil, &sessionError{status: status.FromContextError(err)}
	}
	c.deadline, _ = ctx.Deadline()
	s.addTraceparent(ctx, c)
	if err := s.submit(c); err != nil {
		return nil, err
	}
	select {
	case <-c.done:
	case <-ctx.Done():
		if sent, removed := s.abandon(c); removed {
			return nil, &sessionError{status: status.FromContextError(ctx.Err()), maybeSent: sent}
		}
		<-c.done
	}
	return c.result()
}

// hasStream reports whether the gRPC stream is open or being opened.
func (s *sessionMux) hasStream() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.cancel != nil
}

// close cancels the stream and rejects further calls. It does not wait for the stream's goroutines.
func (s *sessionMux) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	if s.cancel != nil {
		s.cancel()
	}
}
