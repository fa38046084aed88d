package transport

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/internal/base/invariants"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"google.golang.org/grpc"
)

// Handler processes the requests of one frame; batch is never empty. Each call runs on its own
// goroutine and may block without delaying other frames. The handler must answer every request,
// before or after it returns. ctx is canceled when the stream breaks or the server closes.
type Handler func(ctx context.Context, from Peer, batch []*Request)

// InlineHandler answers a cheap request, such as an in-memory read, or returns false to pass it to
// the Handler. It runs on the stream's reader goroutine to avoid a handoff, so it must not block.
type InlineHandler func(*Request) bool

// Server serves requests from peers. It implements peerpb.ReplicaServer and must be registered on a
// gRPC server created with ServerOptions.
type Server struct {
	peerpb.UnimplementedReplicaServer

	opts          Options
	inlineHandler InlineHandler
	handler       Handler

	ctx    context.Context // canceled by Close, which ends all streams
	cancel context.CancelFunc

	mu      sync.Mutex
	closing bool
	// inFlight and inFlightBytes are the number and total size of admitted, unanswered requests on
	// all streams.
	inFlight, inFlightBytes int

	idle chan struct{}  // signaled when inFlight drops to zero
	wg   sync.WaitGroup // tracks streams and their readers and writers

	workers *workers.Pool // runs the handler
	held    heldReplies

	counters serverCounters
}

var _ peerpb.ReplicaServer = (*Server)(nil)

// Size and idle timeout of the pool of handler goroutines.
const (
	maxWorkers        = 256
	workerIdleTimeout = 5 * time.Second
)

// NewServer returns a Server that offers each request to the inline handler q first. Requests that
// q declines go to h.
func NewServer(o Options, q InlineHandler, h Handler) *Server {
	s := &Server{
		opts:          o,
		inlineHandler: q,
		handler:       h,
		idle:          make(chan struct{}, 1),
		workers:       workers.New(maxWorkers, workerIdleTimeout),
		held:          heldReplies{maxBytes: o.QueuedReplyBytes / 2, lastTicket: o.ProcessID},
	}
	s.ctx, s.cancel = context.WithCancel(context.Background())
	return s
}

// Requests implements peerpb.ReplicaServer.
func (s *Server) Requests(st grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	return s.serve(st, false)
}

// Bulk implements peerpb.ReplicaServer.
func (s *Server) Bulk(st grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]) error {
	return s.serve(st, true)
}

func (s *Server) serve(st serverStream, bulk bool) error {
	s.mu.Lock()
	if s.closing {
		s.mu.Unlock()
		return errStopping
	}
	s.wg.Add(1)
	s.mu.Unlock()
	defer s.wg.Done()

	s.counters.streams.Add(1)
	defer s.counters.streams.Add(-1)
	return newResponder(s, st, bulk).run()
}

func (s *Server) isClosing() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.closing
}

// Close shuts the server down gracefully. It rejects new streams, answers new requests with
// NOT_READY, and waits until in-flight requests are answered or ctx is done, in which case it
// returns ctx.Err(). In both cases it then ends all streams and waits for all goroutines, including
// handlers. Call Close before stopping the gRPC server.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	s.closing = true
	s.mu.Unlock()
	err := s.drain(ctx)
	s.cancel()
	s.wg.Wait()
	s.workers.Close()
	s.held.clear()
	return err
}

// drain waits until no requests are in flight or ctx is done.
func (s *Server) drain(ctx context.Context) error {
	for s.Stats().InFlight > 0 {
		select {
		case <-s.idle:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// reserve admits a request of the given size if the server-wide limits allow it. A request larger
// than ServerBytes is admitted if no other is in flight.
func (s *Server) reserve(bytes int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlight >= s.opts.ServerInFlight || s.inFlight > 0 && s.inFlightBytes+bytes > s.opts.ServerBytes {
		return false
	}
	s.inFlight++
	s.inFlightBytes += bytes
	return true
}

func (s *Server) release(bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.inFlight--
	s.inFlightBytes -= bytes
	if invariants.Enabled {
		leaked := s.inFlight == 0 && s.inFlightBytes > 0
		if leaked || s.inFlight < 0 || s.inFlightBytes < 0 {
			invariants.Failf("%d peer requests hold %d bytes", s.inFlight, s.inFlightBytes)
		}
	}
	if s.inFlight == 0 {
		workers.Notify(s.idle)
	}
}
