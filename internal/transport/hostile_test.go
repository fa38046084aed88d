package transport

import (
	"context"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"net"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/starling-db/starling/internal/peerpb"
	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// rawStream opens a request stream with a plain gRPC client instead of a Pool, and completes the
// Hello handshake.
func rawStream(t *testing.T, n *memNet, addr string) clientStream {
	t.Helper()
	st := rawStreamWithoutHello(t, n, addr)
	if err := st.Send(&peerpb.Frame{Hello: testIdentity(1).hello(NodeID{2}, time.Now())}); err != nil {
		t.Fatal(err)
	}
	if f, err := st.Recv(); err != nil || f.Hello == nil {
		t.Fatalf("no Hello came back: %v, %v", f, err)
	}
	return st
}

func rawStreamWithoutHello(t *testing.T, n *memNet, addr string) clientStream {
	t.Helper()
	o := testOptions(n, testIdentity(1))
	conn, err := dial(&o, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	st, err := peerpb.NewReplicaClient(conn).Requests(ctx)
	if err != nil {
		t.Fatal(err)
	}
	return st
}

func TestStreamProtocolViolations(t *testing.T) {
	hello := testIdentity(1).hello(NodeID{2}, time.Now())
	tests := map[string]func(clientStream) error{
		"no Hello": func(st clientStream) error {
			return st.Send(&peerpb.Frame{Requests: []*peerpb.PeerRequest{pingRequest()}})
		},
		"an empty first frame": func(st clientStream) error { return st.Send(&peerpb.Frame{}) },
		"requests with a Hello": func(st clientStream) error {
			return st.Send(&peerpb.Frame{Hello: hello, Requests: []*peerpb.PeerRequest{pingRequest()}})
		},
		"a Hello of a megabyte": func(st clientStream) error {
			return st.Send(&peerpb.Frame{Hello: &peerpb.Hello{Name: string(make([]byte, 1<<20))}})
		},
		"two Hellos": func(st clientStream) error {
			_ = st.Send(&peerpb.Frame{Hello: hello})
			return st.Send(&peerpb.Frame{Hello: hello})
		},
		"a reply from a caller": func(st clientStream) error {
			_ = st.Send(&peerpb.Frame{Hello: hello})
			return st.Send(&peerpb.Frame{Replies: []*peerpb.PeerReply{{}}})
		},
		"an empty second frame": func(st clientStream) error { _ = st.Send(&peerpb.Frame{Hello: hello}); return st.Send(&peerpb.Frame{}) },
		"5000 requests together": func(st clientStream) error {
			_ = st.Send(&peerpb.Frame{Hello: hello})
			return st.Send(&peerpb.Frame{Requests: make([]*peerpb.PeerRequest, 5000)})
		},
	}
	for name, send := range tests {
		t.Run(name, func(t *testing.T) {
			n, p, s := newPoolAndServer(t, echoHandler, nil)
			st := rawStreamWithoutHello(t, n, "two")
			if err := send(st); err != nil && err != io.EOF {
				t.Fatal(err)
			}
			for {
				f, err := st.Recv()
				if err == io.EOF || err == nil && f.Hello == nil {
					t.Fatalf("got %v, %v", f, err)
				}
				if err != nil {
					break
				}
			}
			if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
				t.Errorf("the server stopped serving other callers: %v", err)
			}
			if st := s.Server.Stats(); st.Requests != 1 {
				t.Errorf("stats: %+v", st)
			}
		})
	}
}

func TestInvalidRequests(t *testing.T) {
	n, _, _ := newPoolAndServer(t, echoHandler, nil)
	st := rawStream(t, n, "two")
	hugeTimeout := pingRequest()
	hugeTimeout.Id, hugeTimeout.TimeoutUs = 3, 1<<63
	noTimeout := pingRequest()
	noTimeout.Id = 2
	if err := st.Send(&peerpb.Frame{
		Requests: []*peerpb.PeerRequest{{Id: 1, TimeoutUs: 1}, noTimeout, hugeTimeout},
	}); err != nil {
		t.Fatal(err)
	}
	got := map[uint64]string{}
	for len(got) < 3 {
		f, err := st.Recv()
		if err != nil {
			t.Fatal(err)
		}
		for _, r := range f.Replies {
			got[r.Id] = r.GetError().GetReason()
		}
	}
	if got[1] != "INVALID_ARGUMENT" || got[2] != "INVALID_ARGUMENT" || got[3] != "" {
		t.Errorf("answers: %v", got)
	}
}

func TestCallerWithoutHelloTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, _, s := newPoolAndServer(t, echoHandler, nil)
		st := rawStreamWithoutHello(t, n, "two")
		begin := time.Now()
		if _, err := st.Recv(); status.Code(err) != codes.DeadlineExceeded {
			t.Errorf("got %v", err)
		}
		if d := time.Since(begin); d > 5*time.Second || s.Server.Stats().Streams != 0 {
			t.Errorf("after %v: %+v", d, s.Server.Stats())
		}
	})
}

// A call fails promptly if the listener accepts the connection but stays silent or sends garbage.
func TestPeerWithWrongProtocol(t *testing.T) {
	for _, noise := range []string{"", "HTTP/1.1 400 Bad Request\r\n\r\n", "\x00\x00\xff\xff\xff\xff\xff\xff\xff"} {
		synctest.Test(t, func(t *testing.T) {
			n := newMemNet()
			lis := n.listen("two")
			go func() {
				for {
					c, err := lis.Accept()
					if err != nil {
						return
					}
					go func() {
						_, _ = io.WriteString(c, noise)
						_, _ = io.Copy(io.Discard, c)
						_ = c.Close()
					}()
				}
			}()
			p := NewPool(testOptions(n, testIdentity(1)))
			begin := time.Now()
			if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err == nil {
				t.Error("a call to a peer with the wrong protocol succeeded")
			}
			if d := time.Since(begin); d > 4*time.Second {
				t.Errorf("took %v", d)
			}
			p.Close()
			n.kill("two")
		})
	}
}

func TestGarbageOnTheListener(t *testing.T) {
	n, p, s := newPoolAndServer(t, echoHandler, nil)
	rng := rand.New(rand.NewPCG(1, 2))
	for range 200 {
		c, err := n.dial(t.Context(), "two")
		if err != nil {
			t.Fatal(err)
		}
		if rng.IntN(2) == 0 {
			_, _ = io.WriteString(c, http2.ClientPreface)
		}
		b := make([]byte, rng.IntN(2000))
		for i := range b {
			b[i] = byte(rng.Uint32())
		}
		_ = c.SetDeadline(time.Now().Add(time.Second))
		_, _ = c.Write(b)
		_ = c.Close()
	}
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
		t.Errorf("after garbage: %v", err)
	}
	if s.Server.Stats().Requests != 1 {
		t.Errorf("stats: %+v", s.Server.Stats())
	}
}

// A message with a 1 GiB length prefix and a well-formed frame of many empty requests are both
// rejected, without allocating memory beyond the bytes sent.
func TestLengthsAreCheckedBeforeAllocating(t *testing.T) {
	n, p, _ := newPoolAndServer(t, echoHandler, nil)
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	for range 10 {
		sendLengthPrefix(t, n, 1<<30)   // exceeds the frame limit
		sendLengthPrefix(t, n, 100<<20) // within the limit, but the body is never sent
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 32<<20 {
		t.Errorf("twenty length prefixes made the server allocate %d bytes", grown)
	}

	empty := make([]byte, 0, 4<<20)
	for len(empty) < cap(empty) {
		empty = append(empty, 0x1a, 0x00)
	}
	runtime.ReadMemStats(&before)
	in := incomingFrame{maxBytes: 128 << 20}
	if err := in.Decode(empty); err == nil {
		t.Error("two million empty requests were accepted")
	}
	runtime.ReadMemStats(&after)
	if grown := after.TotalAlloc - before.TotalAlloc; grown > 1<<20 {
		t.Errorf("two million empty requests allocated %d bytes", grown)
	}
	if _, err := p.Call(t.Context(), peerTwo, pingRequest()); err != nil {
		t.Errorf("afterwards: %v", err)
	}
}

// sendLengthPrefix opens a raw HTTP/2 stream and sends only the length prefix of a message of the given size.
// It waits until the server has rejected or read the prefix.
func sendLengthPrefix(t *testing.T, n *memNet, size uint32) {
	t.Helper()
	c, err := n.dial(t.Context(), "two")
	if err != nil {
		t.Fatal(err)
	}
	defer func(c net.Conn) { _ = c.Close() }(c)
	_ = c.SetDeadline(time.Now().Add(time.Minute))
	if _, err := io.WriteString(c, http2.ClientPreface); err != nil {
		t.Fatal(err)
	}
	fr := http2.NewFramer(c, c)
	if err := fr.WriteSettings(); err != nil {
		t.Fatal(err)
	}
	var headers headerBlock
	for _, kv := range [][2]string{
		{":method", "POST"}, {":scheme", "http"}, {":path", "/starling.v1.Replica/Requests"}, {":authority", "two"},
		{"content-type", "application/grpc+proto"}, {"te", "trailers"},
	} {
		headers.add(kv[0], kv[1])
	}
	if err := fr.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: headers.b, EndHeaders: true}); err != nil {
		t.Fatal(err)
	}
	prefix := binary.BigEndian.AppendUint32([]byte{0}, size)
	if err := fr.WriteData(1, false, prefix); err != nil {
		t.Fatal(err)
	}
	if err := fr.WritePing(false, [8]byte{1}); err != nil {
		t.Fatal(err)
	}
	for {
		f, err := fr.ReadFrame()
		if err != nil {
			t.Fatalf("the server neither rejected nor read the prefix: %v", err)
		}
		switch f := f.(type) {
		case *http2.HeadersFrame:
			if f.StreamEnded() {
				return
			}
		case *http2.PingFrame:
			if f.Data == [8]byte{1} && size < 128<<20 {
				return
			}
		}
	}
}

type headerBlock struct{ b []byte }

func (h *headerBlock) Write(p []byte) (int, error) { h.b = append(h.b, p...); return len(p), nil }

func (h *headerBlock) add(name, value string) {
	_ = hpack.NewEncoder(h).WriteField(hpack.HeaderField{Name: name, Value: value})
}
