package transport

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/retrylog"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/frames"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

type serverStream = grpc.BidiStreamingServer[peerpb.Frame, peerpb.Frame]

// responder is the server side of one stream. It uses a reader goroutine, a writer goroutine, and
// one goroutine per frame being handled. The gRPC handler goroutine (run) only waits, so that it
// can return even if the writer is blocked by flow control.
type responder struct {
	server          *Server
	opts            *Options
	stream          serverStream
	bulk            bool                  // true if the stream carries bulk traffic
	pacer           atomic.Pointer[pacer] // set after the handshake of a background stream
	from            Peer
	hello           *peerpb.Hello      // the peer's handshake message
	peerLogPosition logPositionTracker // the peer's WAL position; used only by the reader goroutine

	ctx    context.Context
	cancel context.CancelFunc

	inFlight atomic.Int64

	mu sync.Mutex
	// replyQueue holds the replies that wait to be sent. It is bounded: the in-flight limit caps
	// the replies to admitted requests, and readLoop pauses while the queue is full, which caps the
	// replies to rejected requests.
	replyQueue []queuedReply
	replyBytes int // size of the replies in replyQueue and in the frame being sent

	wakeWriterCh    chan struct{} // signals the writer that replyQueue is non-empty
	replyDequeuedCh chan struct{} // signals the reader that replyQueue has shrunk
}

// queuedReply is a reply that waits for the writer. If request is non-nil, the request holds an
// in-flight slot until the reply is sent.
type queuedReply struct {
	reply   *peerpb.PeerReply
	size    int
	request *Request
}

func newResponder(s *Server, st serverStream, bulk bool) *responder {
	rs := &responder{
		server:          s,
		opts:            &s.opts,
		stream:          st,
		bulk:            bulk,
		wakeWriterCh:    make(chan struct{}, 1),
		replyDequeuedCh: make(chan struct{}, 1),
	}
	if p, ok := peer.FromContext(st.Context()); ok {
		rs.from.Addr = p.Addr.String()
	}
	// Derive the context from the server's context, so that closing the server makes responder.run
	// return. The gRPC stream's context would not work, because gRPC cancels it only after run
	// returns.
	rs.ctx, rs.cancel = context.WithCancel(s.ctx)
	return rs
}

// run serves the stream until either side ends it. The reader and writer exit shortly afterwards,
// once gRPC has seen run return.
func (rs *responder) run() error {
	defer rs.discardReplies()
	ended := make(chan error, 3)
	timer := time.AfterFunc(connectTimeout, func() {
		ended <- status.Error(codes.DeadlineExceeded, "timed out waiting for the handshake message")
	})
	defer timer.Stop()
	rs.server.wg.Go(func() { ended <- rs.handshakeAndServe(timer, ended) })
	select {
	case err := <-ended:
		return err
	case <-rs.ctx.Done():
		return errStopping
	}
}

// handshakeAndServe runs on the reader goroutine. It stops the timer after the handshake, and starts
// the writer, which sends its result to ended.
func (rs *responder) handshakeAndServe(timer *time.Timer, ended chan<- error) error {
	h, err := rs.receiveHello()
	if err != nil {
		return err
	}
	rs.hello = h
	rs.from.ID, rs.from.ProcessID = NodeID(h.NodeId), h.Process
	caller := processOf(h, h.PeerAddr)
	caller.source = rs.from.Addr
	if h.Probe {
		return rs.answerProbe(caller)
	}
	// The admission outlives the stream, so that the caller's next attempt does not repeat a slow probe.
	release, refused := rs.opts.admit(rs.server.ctx, caller, rs.cancel)
	if refused != nil {
		return rs.refuseHello(refused)
	}
	defer release()
	rs.peerLogPosition = rs.opts.recordHello(h, rs.opts.Now())
	if h.Paced && rs.bulk {
		pacer := newPacer(rs.ctx, rs.stream)
		rs.pacer.Store(pacer)
		rs.stream = pacedServerStream{rs.stream, pacer}
		rs.server.wg.Go(pacer.sendAcks)
	}
	rs.stream = rs.opts.Compression.wrapServer(rs.stream, h, rs.bulk)
	timer.Stop()
	rs.server.wg.Go(func() { ended <- rs.writeLoop() })
	return rs.readLoop()
}

var errStopping = status.Error(codes.Unavailable, stoppingMessage)

// stoppingMessage is the error message that a node sends during graceful shutdown.
const stoppingMessage = "the node is stopping"

// readLoop receives and dispatches frames until the stream ends.
func (rs *responder) readLoop() error {
	for frames.WaitWhileFull(rs.ctx, rs.replyDequeuedCh, rs.replyQueueFull) {
		in := incomingFrame{maxBytes: MaxMessageBytes}
		if err := rs.stream.RecvMsg(&in); err != nil {
			if errors.Is(err, io.EOF) {
				return nil
			}
			return err
		}
		if err := rs.processFrame(&in); err != nil {
			return err
		}
		if rs.pacer.Load() != nil && rs.numQueuedReplies() > 2*rs.opts.StreamInFlight {
			return status.Error(codes.ResourceExhausted, "the peer sends requests faster than it receives the replies")
		}
	}
	return errStopping
}

// receiveHello receives and validates the peer's handshake message.
func (rs *responder) receiveHello() (*peerpb.Hello, error) {
	in := incomingFrame{maxBytes: maxHelloBytes}
	if err := rs.stream.RecvMsg(&in); err != nil {
		return nil, err
	}
	h := in.frame.Hello
	if len(in.frame.Requests)+len(in.frame.Replies) > 0 {
		return nil, rs.refuseHello(&HelloRefusedError{
			Reason:  reasonBadHello,
			Message: "the first frame must contain only a handshake message",
		})
	}
	_, refused := rs.opts.Self.Identity().validateHello(h)
	if refused == nil {
		refused = rs.opts.verifyCertificate(rs.stream.Context(), h)
	}
	if refused != nil {
		if refused.senderIsOutdated && rs.opts.Removals != nil {
			refused.senderWasRemoved = rs.opts.Removals.WasRemoved(NodeID(h.NodeId))
		}
		return nil, rs.refuseHello(refused)
	}
	return h, nil
}

// sendHello answers the peer's handshake message.
func (rs *responder) sendHello() error {
	hello := rs.opts.newHello(rs.opts.Self.Identity(), rs.from.ID, rs.opts.Now())
	return rs.stream.Send(&peerpb.Frame{Hlc: rs.opts.Clock.HLC(), Hello: hello})
}

func (rs *responder) refuseHello(refused *HelloRefusedError) error {
	rs.server.counters.hellosRefused.Add(1)
	host, _, _ := net.SplitHostPort(rs.from.Addr) // each attempt comes from another port
	retrylog.Warn(rs.opts.Logger, "rejected a peer connection",
		"addr", cmp.Or(host, rs.from.Addr), "reason", refused.Reason, "error", refused.Message)
	return refused.toStatus()
}

// replyQueueFull reports whether the reader must pause until queued replies have been sent. The reader of a
// paced stream never pauses, because the writer needs the acknowledgments that it receives.
func (rs *responder) replyQueueFull() bool {
	return rs.pacer.Load() == nil && rs.numQueuedReplies() > rs.opts.StreamInFlight
}

func (rs *responder) numQueuedReplies() int {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	return len(rs.replyQueue)
}

// discardReplies discards the unsent replies and releases their in-flight slots.
func (rs *responder) discardReplies() {
	rs.cancel() // enqueue accepts no replies after this
	for batch := rs.takeBatch(); len(batch) > 0; batch = rs.takeBatch() {
		rs.releaseReplies(batch)
	}
}
