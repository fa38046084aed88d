package transport

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/mem"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/peerwire"
	"github.com/starling-db/starling/test/documents"
)

// compressionIn returns the Compression of a node in a datacenter, or nil for "off".
func compressionIn(datacenter string) *Compression {
	if datacenter == "off" {
		return nil
	}
	return NewCompression(func() string { return datacenter })
}

// countingConn counts the bytes of a connection.
type countingConn struct {
	net.Conn
	read, written *atomic.Int64
}

func (c countingConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.read.Add(int64(n))
	return n, err
}

func (c countingConn) Write(b []byte) (int, error) {
	c.written.Add(int64(len(b)))
	return c.Conn.Write(b)
}

// echoTraffic is the result of echoValues.
type echoTraffic struct {
	Stats
	payload, read, written int64
}

// echoValues sends each value to a peer and back, one at a time, and counts the bytes on the connection.
func echoValues(t *testing.T, from, to string, bulk bool, values [][]byte) echoTraffic {
	t.Helper()
	var read, written atomic.Int64
	_, p, _ := newPoolAndServer(t, echoHandler, func(client, server *Options) {
		client.Compression, server.Compression = compressionIn(from), compressionIn(to)
		dial := client.Dial
		client.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			conn, err := dial(ctx, addr)
			return countingConn{conn, &read, &written}, err
		}
	})
	call := p.Call
	if bulk {
		call = p.CallBulk
	}
	payload := 0
	// A frame is counted after it is sent, and its reply can arrive first. The last value is therefore empty.
	for _, v := range slices.Concat(values, [][]byte{nil}) {
		reply, err := call(timeoutContext(t, time.Minute), peerTwo, readRequest(string(v)))
		if err != nil || !bytes.Equal(reply.GetRead().GetState(), v) {
			t.Fatalf("a value of %d bytes returned as %d: %v", len(v), len(reply.GetRead().GetState()), err)
		}
		payload += len(v)
	}
	return echoTraffic{p.Stats(bulk), int64(payload), read.Load(), written.Load()}
}

func generate(count int, next func() []byte) [][]byte {
	values := make([][]byte, count)
	for i := range values {
		values[i] = next()
	}
	return values
}

func randomValues(size int) func() []byte {
	return func() []byte {
		b := make([]byte, size)
		_, _ = rand.Read(b) // never fails
		return b
	}
}

func TestCompressionIsNegotiated(t *testing.T) {
	docs := generate(200, documents.New(1).Next)
	for _, c := range []struct {
		from, to   string
		compressed bool
	}{
		{"eu", "us", true}, {"", "us", true},
		{"eu", "eu", false}, {"", "", false}, {"off", "us", false}, {"eu", "off", false},
	} {
		for _, bulk := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s to %s, bulk %t", c.from, c.to, bulk), func(t *testing.T) {
				got := echoValues(t, c.from, c.to, bulk, docs)
				if c.compressed && max(got.read, got.written) > got.payload*60/100 {
					t.Errorf("more than 60%% of the payload in one direction: %+v", got)
				}
				if !c.compressed && (got.BytesSaved > 0 || min(got.read, got.written) < got.payload) {
					t.Errorf("frames were compressed: %+v", got)
				}
				// The rest is the handshake, and the headers of HTTP/2 and gRPC.
				rest := got.read + got.written - int64(got.BytesSent+got.BytesReceived-got.BytesSaved)
				if headers := int64(2 * 14 * len(docs)); rest < headers || rest > headers+1000 {
					t.Errorf("the counters leave %d bytes unexplained: %+v", rest, got)
				}
			})
		}
	}
}

func TestIncompressibleFramesStayPlain(t *testing.T) {
	values := slices.Concat(generate(50, randomValues(100)), generate(50, randomValues(1000)),
		generate(1, randomValues(2<<20)))
	plain, got := echoValues(t, "off", "off", true, values), echoValues(t, "eu", "us", true, values)
	const handshakeAllowance = 64
	if got.BytesSaved > 0 || got.read+got.written > plain.read+plain.written+handshakeAllowance {
		t.Errorf("with compression %+v, without %+v", got, plain)
	}
}

// A large request points into its frame's buffer, which later frames must not overwrite. The server
// charges it with its plain size.
func TestLargeCompressedRequests(t *testing.T) {
	const size, count = 3 << 20, 3
	held := make(chan *Request, count)
	_, p, s := newPoolAndServer(t, func(_ context.Context, _ Peer, batch []*Request) { held <- batch[0] },
		func(client, server *Options) {
			client.Compression, server.Compression = compressionIn("eu"), compressionIn("us")
		})
	var requests []*Request
	for i := range byte(count) {
		req := &peerpb.PeerRequest{
			Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: bytes.Repeat([]byte{i}, size)}},
		}
		p.CallAsync(time.Now().Add(time.Minute), peerTwo, req, func(*peerpb.PeerReply, error) {})
		requests = append(requests, <-held)
	}
	if charged, saved := s.Stats().InFlightBytes, p.Stats(true).BytesSaved; charged < count*size || saved < size {
		t.Errorf("the server charged %d bytes, and compression saved %d", charged, saved)
	}
	for i, r := range requests {
		if bytes.Count(r.Message.GetWrite().GetState(), []byte{byte(i)}) != size {
			t.Errorf("request %d changed", i)
		}
		r.Reply(replyTo(r.Message))
	}
}

func TestFrameLimitsApplyAfterDecompression(t *testing.T) {
	digests := &peerpb.PeerReply{Body: &peerpb.PeerReply_ReadDigests{ReadDigests: &peerpb.ReadDigestsReply{Digests: make([][]byte, 3e6)}}}
	for name, c := range map[string]struct {
		frame    *peerpb.Frame
		maxBytes int
		want     error
	}{
		"bytes": {&peerpb.Frame{Requests: []*peerpb.PeerRequest{writeRequest(1 << 20)}}, 1 << 20, frames.ErrTooLarge},
		"items": {
			&peerpb.Frame{Requests: slices.Repeat([]*peerpb.PeerRequest{{}}, MaxFrameItems+4)}, MaxMessageBytes, frames.ErrTooLarge,
		},
		"elements": {
			&peerpb.Frame{Replies: []*peerpb.PeerReply{digests}}, MaxMessageBytes, protolimit.ErrTooManyElements,
		},
	} {
		codec := compressionIn("eu").newStreamCodec(false, new(atomic.Uint64))
		var message mem.BufferSlice
		err := codec.send(func(m any) (err error) { message, err = peerwire.NewCodec().Marshal(m); return err },
			c.frame)
		if err != nil || codec.out.saved.Load() == 0 {
			t.Fatalf("%s: the frame was not compressed: %v", name, err)
		}
		err = codec.receive(func(m any) error { return peerwire.NewCodec().Unmarshal(message, m) },
			&incomingFrame{maxBytes: c.maxBytes})
		if !errors.Is(err, c.want) {
			t.Errorf("%s: error %v, want %v", name, err, c.want)
		}
	}
}

// BenchmarkCompression measures writes over loopback TCP, one for each frame. "off" is the baseline.
func BenchmarkCompression(b *testing.B) {
	for _, data := range []struct {
		name   string
		values [][]byte
	}{
		{"random-300B", generate(512, randomValues(300))}, {"random-2KB", generate(512, randomValues(2000))},
		{"random-512KB", generate(4, randomValues(512_000))}, {"json", generate(512, documents.New(1).Next)},
	} {
		for _, peer := range []struct{ name, datacenter string }{{"off", "off"}, {"local", "eu"}, {"remote", "us"}} {
			b.Run(data.name+"/"+peer.name, func(b *testing.B) { benchmarkCompression(b, peer.datacenter, data.values) })
		}
	}
}

func benchmarkCompression(b *testing.B, peerDatacenter string, values [][]byte) {
	lis, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	client, server := testOptions(nil, testIdentity(1)), testOptions(nil, testIdentity(2))
	client.Compression, server.Compression = compressionIn("eu"), compressionIn(peerDatacenter)
	s := serveOn(lis, server, echoHandler)
	defer s.stop()
	p := NewPool(client)
	defer p.Close()
	peer := Peer{ID: NodeID{2}, Addr: lis.Addr().String()}
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		req := &peerpb.PeerRequest{
			Body: &peerpb.PeerRequest_Write{Write: &peerpb.WriteState{State: values[i%len(values)]}},
		}
		if _, err := p.CallBulk(b.Context(), peer, req); err != nil {
			b.Fatal(err)
		}
	}
	st := p.Stats(true)
	b.ReportMetric(float64(st.BytesSent+st.BytesReceived-st.BytesSaved)/float64(b.N), "frame-B/op")
}
