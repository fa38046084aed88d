package transport

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/peerwire"
)

const (
	testRoundTrip   = 150 * time.Millisecond
	testWorkTimeout = 5 * time.Second
	megabit         = 1_000_000 / 8 // bytes per second
)

// thinLink is a pool and a server on both ends of a long link with a limited bandwidth.
type thinLink struct {
	*Pool
	network   *memnet.Network
	peer      Peer
	out, back *memnet.Bottleneck
}

func newThinLink(t *testing.T, bytesPerSecond int64, h Handler) *thinLink {
	t.Helper()
	near, far := []string{"10.0.0.1"}, []string{"10.0.0.2"}
	l := &thinLink{network: memnet.New(memnet.Options{}), peer: Peer{ID: NodeID{2}, Addr: far[0] + ":1"}}
	l.network.SetDistance(near[0], far[0], testRoundTrip)
	l.out = l.network.AddBottleneck(near, far, bytesPerSecond)
	l.back = l.network.AddBottleneck(far, near, bytesPerSecond)
	listener, err := l.network.ListenTCP(l.peer.Addr)
	if err != nil {
		t.Fatal(err)
	}
	s := &testServer{
		Server:     NewServer(testOptions(nil, testIdentity(2)), func(*Request) bool { return false }, h),
		grpcServer: grpc.NewServer(ServerOptions(nil)...),
	}
	peerpb.RegisterReplicaServer(s.grpcServer, s.Server)
	go func() { _ = s.grpcServer.Serve(listener) }()
	o := testOptions(nil, testIdentity(1))
	o.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return l.network.DialTCP(ctx, near[0], addr) }
	l.Pool = NewPool(o)
	t.Cleanup(func() {
		l.Close()
		s.stop()
		time.Sleep(time.Minute) // the bottlenecks' timers
	})
	return l
}

func (l *thinLink) background(ctx context.Context, req *peerpb.PeerRequest) error {
	_, err := l.CallBackground(ctx, l.peer, req, testWorkTimeout)
	return err
}

// A value takes minutes in each direction. It crosses once, and other calls do not wait for it.
func TestBackgroundCallOutlastsItsTimeouts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size, rate = 8 << 20, megabit / 2
		l := newThinLink(t, rate, echoHandler)
		value := make([]byte, size)
		_, _ = rand.Read(value)
		start := time.Now()
		var call sync.WaitGroup
		call.Go(func() {
			reply, err := l.CallBackground(t.Context(), l.peer, readRequest(string(value)), testWorkTimeout)
			if err != nil || !bytes.Equal(reply.GetRead().GetState(), value) {
				t.Errorf("the value did not come back: %v", err)
			}
		})
		time.Sleep(time.Minute)
		if _, err := l.CallBulk(timeoutContext(t, time.Second), l.peer, pingRequest()); err != nil {
			t.Errorf("a bulk call waited for the background call: %v", err)
		}
		call.Wait()
		ideal := 2 * size / rate * time.Second
		if took := time.Since(start); took > ideal*12/10 {
			t.Errorf("took %v; the link needs %v", took, ideal)
		}
		if sent := l.out.BytesSent() + l.back.BytesSent(); sent > 2*size*105/100 {
			t.Errorf("sent %d bytes for %d", sent, 2*size)
		}
	})
}

func TestBackgroundCallsFillAFatLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		took := func(call func(*thinLink, *peerpb.PeerRequest) error) time.Duration {
			l := newThinLink(t, 1000*megabit, echoHandler)
			start := time.Now()
			for range 32 {
				if err := call(l, writeRequest(1<<20)); err != nil {
					t.Fatal(err)
				}
			}
			return time.Since(start)
		}
		paced := took(func(l *thinLink, req *peerpb.PeerRequest) error { return l.background(t.Context(), req) })
		plain := took(func(l *thinLink, req *peerpb.PeerRequest) error {
			_, err := l.CallBulk(t.Context(), l.peer, req)
			return err
		})
		if paced > plain+3*testRoundTrip {
			t.Errorf("paced calls took %v, and others %v", paced, plain)
		}
	})
}

func TestBackgroundCallFailsWhenBytesStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newThinLink(t, megabit, echoHandler)
		const cutAfter = 30 * time.Second
		time.AfterFunc(cutAfter, func() {
			l.network.UpdateLink("10.0.0.1", "10.0.0.2", func(s *memnet.LinkState) { s.Cut = true })
		})
		start := time.Now()
		err := l.background(t.Context(), writeRequest(8<<20))
		waited := time.Since(start) - cutAfter
		if _, ok := errors.AsType[*UnreachableError](err); !ok || waited < 0 || waited > stallTimeout+2*time.Second {
			t.Errorf("%v after the cut: %v", waited, err)
		}
	})
}

// The peer never answers one request, while the replies to others keep the link busy.
func TestBackgroundCallExpiresIfNeverAnswered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newThinLink(t, megabit, func(_ context.Context, _ Peer, batch []*Request) {
			for _, r := range batch {
				if r.Message.GetWrite() == nil {
					r.Reply(replyTo(r.Message))
				}
			}
		})
		var done atomic.Bool
		var others sync.WaitGroup
		others.Go(func() {
			for !done.Load() {
				if err := l.background(t.Context(), readRequest(string(make([]byte, 32<<10)))); err != nil {
					t.Error(err)
					return
				}
			}
		})
		start := time.Now()
		err := l.background(t.Context(), writeRequest(1))
		took := time.Since(start)
		done.Store(true)
		others.Wait()
		if !errors.Is(err, context.DeadlineExceeded) || took < testWorkTimeout || took > testWorkTimeout+6*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}

func TestAbandonedBackgroundCallsLeaveTheLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newThinLink(t, megabit, echoHandler)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)
		var calls sync.WaitGroup
		for range 4 {
			calls.Go(func() {
				if err := l.background(ctx, writeRequest(4<<20)); !errors.Is(err, context.Canceled) {
					t.Errorf("an abandoned call: %v", err)
				}
			})
		}
		calls.Wait()
		start := time.Now()
		if err := l.background(t.Context(), pingRequest()); err != nil || time.Since(start) > 2*time.Second {
			t.Errorf("the next call took %v: %v", time.Since(start), err)
		}
		time.Sleep(time.Minute)
		if sent := l.out.BytesSent(); sent > 6*megabit {
			t.Errorf("sent %d bytes, more than 5 s allow", sent)
		}
	})
}

func TestAwaitExpiredWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var arrived atomic.Bool
		l := newThinLink(t, megabit, func(ctx context.Context, from Peer, batch []*Request) {
			if batch[0].Message.GetWrite() != nil {
				arrived.Store(true)
			}
			echoHandler(ctx, from, batch)
		})
		_, err := l.Call(timeoutContext(t, 3*time.Second), l.peer, writeRequest(4<<20))
		if expired, ok := errors.AsType[*ExpiredError](err); !ok || !expired.Bulk || arrived.Load() {
			t.Fatalf("a large write: %v", err)
		}
		if !l.AwaitExpiredWrites(t.Context(), l.peer) || !arrived.Load() {
			t.Error("did not wait for the write")
		}
		if l.AwaitExpiredWrites(t.Context(), l.peer) {
			t.Error("waited twice")
		}
	})
}

// scriptedStream returns the given messages, and discards those that are sent.
type scriptedStream [][]byte

var errEndOfScript = errors.New("end of script")

func (s *scriptedStream) SendMsg(any) error { return nil }

func (s *scriptedStream) RecvMsg(m any) error {
	if len(*s) == 0 {
		return errEndOfScript
	}
	next := (*s)[0]
	*s = (*s)[1:]
	return peerwire.NewCodec().Unmarshal(mem.BufferSlice{mem.SliceBuffer(next)}, m)
}

func TestPacerRejectsBadMessages(t *testing.T) {
	encode := func(f *peerpb.Frame) []byte {
		b, err := proto.Marshal(f)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	fragment := encode(&peerpb.Frame{Fragment: make([]byte, minFragmentBytes)})
	for name, script := range map[string]scriptedStream{
		"acknowledgment of nothing": {encode(&peerpb.Frame{Received: 1})},
		"short fragment":            {encode(&peerpb.Frame{Fragment: []byte{1}})},
		"truncated fragment":        {fragment[:100]},
		"fragment and other field":  {encode(&peerpb.Frame{LastFragment: []byte{1}, Received: 1})},
		"frame between fragments":   {fragment, encode(&peerpb.Frame{Hlc: 1})},
	} {
		err := newPacer(t.Context(), &script).RecvMsg(&incomingFrame{maxBytes: MaxMessageBytes})
		if !errors.Is(err, frames.ErrMalformed) {
			t.Errorf("%s: %v", name, err)
		}
	}
	p := newPacer(t.Context(), &scriptedStream{fragment})
	p.fragmentBytes = MaxMessageBytes - 1
	if err := p.RecvMsg(&incomingFrame{maxBytes: MaxMessageBytes}); !errors.Is(err, frames.ErrTooLarge) {
		t.Errorf("too many fragments: %v", err)
	}
}

func FuzzPacer(f *testing.F) {
	f.Add([]byte{0x3a, 1, 0}, []byte{0x40, 1})
	f.Fuzz(func(t *testing.T, first, second []byte) {
		p := newPacer(t.Context(), &scriptedStream{first, second})
		p.window.trySend(1, time.Now())
		for p.RecvMsg(&incomingFrame{maxBytes: MaxMessageBytes}) == nil {
		}
		if p.window.inFlight < 0 || p.fragmentBytes > len(first)+len(second) {
			t.Errorf("%d bytes in flight, %d in fragments", p.window.inFlight, p.fragmentBytes)
		}
	})
}
