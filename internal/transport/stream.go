package transport

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/security/tlsconn"
	"google.golang.org/grpc"
)

// stream is the client side of one connection to a peer, together with its outstanding calls. It
// accepts calls while it is still connecting. It uses two goroutines besides gRPC's: stream.run
// owns the connection and writes requests, and a second one reads replies. A background stream has two
// more, which send acknowledgments and watch its progress.
type stream struct {
	link     *link
	opts     *Options
	peer     Peer
	self     Identity // this node's identity when the stream was opened
	counters *linkCounters

	ctx             context.Context
	cancel          context.CancelCauseFunc
	peerLogPosition logPositionTracker           // the peer's WAL position; used only by readLoop
	gotReply        bool                         // true once a reply has arrived; owned by readLoop until it exits
	tlsConn         atomic.Pointer[tlsconn.Conn] // set after the handshake
	pacer           atomic.Pointer[pacer]        // set after the handshake of a background stream, if the peer supports it
	releaseProcess  func()                       // ends the admission of the peer's process; owned by run
	sentLogPos      uint64                       // local WAL position last sent; accessed only by the writer

	mu               sync.Mutex
	closeErr         error // non-nil once the stream rejects new calls
	queue            []*call
	inFlightCalls    map[uint64]*call // in-flight calls by ID
	outstandingBytes int              // size of all queued and in-flight calls
	lastCallID       uint64
	lastExpiredID    uint64 // the last large request that expired in flight and may still be on its way, or 0
	marker           *call  // see sendMarker; nil if none is queued or in flight
	expiryTimer      *time.Timer
	nextExpiry       time.Time // call deadline that expiryTimer is set for; zero if none

	wakeWriterCh    chan struct{} // signals the writer that a call or an in-flight slot is available
	handshakeResult chan error    // receives the handshake result; capacity 1
}

type clientStream = grpc.BidiStreamingClient[peerpb.Frame, peerpb.Frame]

func newStream(l *link, peer Peer, self Identity) *stream {
	s := &stream{
		link: l, opts: &l.pool.opts, peer: peer, self: self, counters: &l.counters,
		inFlightCalls: make(map[uint64]*call), wakeWriterCh: make(chan struct{}, 1), handshakeResult: make(chan error, 1),
	}
	s.ctx, s.cancel = context.WithCancelCause(l.pool.ctx)
	s.expiryTimer = time.AfterFunc(time.Hour, s.failExpiredCalls)
	s.expiryTimer.Stop() // until scheduleExpiry
	return s
}

// submit queues c without blocking. It fails if the stream is closed or its queue is full.
func (s *stream) submit(c *call) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closeErr != nil {
		return connectError(s.peer, s.closeErr)
	}
	// A call larger than QueueBytes is admitted if it is the only one.
	if len(s.queue) >= s.opts.QueueLength || s.outstandingBytes > 0 && s.outstandingBytes+c.size > s.opts.QueueBytes {
		s.counters.overloads.Add(1)
		return &OverloadError{Peer: s.peer, QueuedRequests: len(s.queue), OutstandingBytes: s.outstandingBytes}
	}
	s.lastCallID++
	c.req.Id = s.lastCallID
	s.queue = append(s.queue, c)
	s.outstandingBytes += c.size
	if c.workTimeout == 0 {
		s.scheduleExpiry(c.deadline)
	}
	workers.Notify(s.wakeWriterCh)
	return nil
}

// abandon removes c from the stream and returns its error, or nil if c has already completed.
func (s *stream) abandon(c *call, cause error) *ExpiredError {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.inFlightCalls[c.req.Id] == c {
		delete(s.inFlightCalls, c.req.Id)
		workers.Notify(s.wakeWriterCh)
	} else if i := slices.Index(s.queue, c); i >= 0 {
		s.queue = slices.Delete(s.queue, i, i+1)
	} else {
		return nil
	}
	return s.expire(c, cause)
}

// run connects, serves calls until the stream breaks, and then fails the remaining calls. Before
// failing them, it detaches the stream from its link, so that a caller that retries gets the
// backoff error or a new stream instead of this one.
func (s *stream) run() {
	defer s.cancel(nil)
	err := s.connectAndServe()
	if s.releaseProcess != nil {
		s.releaseProcess()
	}
	s.link.onStreamEnd(s, err, s.gotReply)
	s.fail(err)
}

// fail closes the stream to new calls and fails all outstanding ones.
func (s *stream) fail(err error) {
	var completed completedCalls
	defer completed.runCallbacks()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closeErr = err
	s.expiryTimer.Stop()
	for _, c := range s.queue {
		completed.add(c, nil, connectError(s.peer, err))
	}
	for _, c := range s.inFlightCalls {
		completed.add(c, nil, &UnreachableError{Peer: s.peer, Sent: true, Err: err})
	}
	s.queue, s.inFlightCalls, s.outstandingBytes = nil, nil, 0
}

// connectAndServe connects and serves the stream, and returns the error that ended it.
func (s *stream) connectAndServe() error {
	conn, err := dial(s.opts, s.peer.Addr)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }() // Close fails only if conn is already closed
	st, err := s.open(conn)
	s.handshakeResult <- err
	if err != nil {
		return err
	}
	s.counters.connects.Add(1)
	s.opts.Logger.Info("connected to a peer", "peer", s.peer, "class", s.link.class)
	return s.runReadWriteLoops(st)
}

// open starts the gRPC stream and exchanges handshake messages, within connectTimeout.
func (s *stream) open(conn *grpc.ClientConn) (clientStream, error) {
	timer := time.AfterFunc(connectTimeout, func() {
		s.cancel(fmt.Errorf("connection attempt timed out after %v", connectTimeout))
	})
	st, err := s.handshake(conn)
	if !timer.Stop() && err == nil {
		err = context.Cause(s.ctx)
	}
	if err == nil {
		return st, nil
	}
	if refused := parseHelloRefusedError(err, s.peer); refused != nil {
		if refused.senderWasRemoved && s.opts.Removals != nil {
			s.opts.Removals.OnRemovedBy(s.peer.ID)
		}
		if refused.Reason == reasonDuplicateNode {
			s.opts.Processes.local.OnDuplicate(refused.originalAddr)
		}
		return nil, refused
	}
	if cause := context.Cause(s.ctx); cause != nil {
		return nil, cause
	}
	return nil, err
}

func (s *stream) handshake(conn *grpc.ClientConn) (clientStream, error) {
	openStream := peerpb.NewReplicaClient(conn).Requests
	if s.link.class != requestClass {
		openStream = peerpb.NewReplicaClient(conn).Bulk
	}
	st, err := openStream(s.ctx)
	if err != nil {
		return nil, err
	}
	sentAt := s.opts.Now()
	hello := s.opts.Compression.offer(s.opts.newHello(s.self, s.peer.ID, sentAt))
	hello.Paced = s.link.class == backgroundClass
	h, err := s.opts.exchangeHellos(st, s.self, s.peer, hello)
	if err != nil {
		return nil, err
	}
	receivedAt := s.opts.Now()
	release, refused := s.opts.admit(s.link.pool.ctx, processOf(h, s.peer.Addr), func() { s.cancel(errProcessReplaced) })
	if refused != nil {
		refused.Peer = s.peer
		return nil, refused
	}
	s.releaseProcess = release
	s.tlsConn.Store(tlsconn.FromContext(st.Context()))
	// To estimate the clock offset, assume that the peer read its clock halfway through the round
	// trip.
	s.peerLogPosition = s.opts.recordHello(h, sentAt.Add(receivedAt.Sub(sentAt)/2))
	if hello.Paced {
		pacer := newPacer(s.ctx, st)
		s.pacer.Store(pacer)
		st = pacedClientStream{st, pacer}
	}
	return s.opts.Compression.wrapClient(st, h, s.link.class != requestClass, &s.counters.bytesSaved), nil
}

// runReadWriteLoops runs the reader and the writer until either fails. It returns the reader's
// error if gRPC ended the stream, or the cancellation cause if this node did.
func (s *stream) runReadWriteLoops(st clientStream) error {
	var helpers sync.WaitGroup
	defer helpers.Wait()
	if s.link.class == backgroundClass {
		helpers.Go(s.watchProgress)
	}
	if pacer := s.pacer.Load(); pacer != nil {
		helpers.Go(pacer.sendAcks)
	}
	read := make(chan struct{})
	go func() {
		defer close(read)
		s.cancel(s.readLoop(st)) // only the first cancellation cause is kept
	}()
	if err := s.writeLoop(st); !errors.Is(err, io.EOF) {
		s.cancel(err)
	}
	<-read
	return context.Cause(s.ctx)
}

// readLoop receives reply frames and completes their calls until the stream ends.
func (s *stream) readLoop(st clientStream) error {
	for {
		in := incomingFrame{maxBytes: MaxMessageBytes}
		if err := st.RecvMsg(&in); err != nil {
			if errors.Is(err, io.EOF) {
				return errors.New("the peer closed the stream")
			}
			if refused := parseHelloRefusedError(err, s.peer); refused != nil {
				return refused // one node's cluster identity has changed since the handshake
			}
			return err
		}
		if in.frame.Hello != nil || len(in.frame.Requests) > 0 {
			return errors.New("the peer sent a message that only the connecting node may send")
		}
		s.counters.bytesReceived.Add(uint64(in.size))
		s.handleReplyFrame(in.frame)
	}
}

func (s *stream) handleReplyFrame(f *peerpb.Frame) {
	clockErr := s.opts.Clock.ObserveHLC(f.Hlc)
	s.peerLogPosition.observe(s.opts, f.Acknowledged)
	s.gotReply = true
	completed := make(completedCalls, 0, len(f.Replies))
	defer completed.runCallbacks()
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.queue) > 0 && len(s.inFlightCalls) >= s.opts.StreamInFlight {
		workers.Notify(s.wakeWriterCh)
	}
	for _, r := range f.Replies {
		c := s.inFlightCalls[r.GetId()]
		if c == nil {
			continue // the call expired or was abandoned
		}
		delete(s.inFlightCalls, r.Id)
		s.outstandingBytes -= c.size
		if clockErr != nil {
			completed.add(c, nil, &ClockError{Peer: s.peer, Err: clockErr})
			continue
		}
		reply, err := c.checkReply(s.peer, r)
		completed.add(c, reply, err)
	}
}
