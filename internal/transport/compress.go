package transport

import (
	"sync/atomic"

	"google.golang.org/grpc/mem"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/compression"
	"github.com/starling-db/starling/internal/transport/peerwire"
)

// Compression compresses the frames between nodes in different datacenters. The connecting node
// offers it in its handshake message, and the other node accepts it in its answer. A nil Compression
// neither offers nor accepts.
type Compression struct {
	datacenter func() string
	// The two traffic classes have separate coders, so that a request never waits for a large frame.
	requestCoders, bulkCoders *compression.Coders
}

// NewCompression returns the Compression of a node. Each handshake calls datacenter for the name of
// the node's datacenter.
func NewCompression(datacenter func() string) *Compression {
	return &Compression{
		datacenter: datacenter, requestCoders: compression.NewCoders(), bulkCoders: compression.NewCoders(),
	}
}

// offer adds the offer to the connecting node's handshake message, and returns the message.
func (c *Compression) offer(h *peerpb.Hello) *peerpb.Hello {
	if c != nil {
		h.Compression, h.Datacenter = true, c.datacenter()
	}
	return h
}

// wrapClient returns st with compression if the peer's answer accepts it, and otherwise st itself.
// The stream adds the bytes that it saves in both directions to saved.
func (c *Compression) wrapClient(st clientStream, answer *peerpb.Hello, bulk bool, saved *atomic.Uint64) clientStream {
	if c == nil || !answer.Compression {
		return st
	}
	return &compressedClientStream{st, c.newStreamCodec(bulk, saved)}
}

// wrapServer returns st with compression if this node accepts the peer's offer, and otherwise st
// itself.
func (c *Compression) wrapServer(st serverStream, offer *peerpb.Hello, bulk bool) serverStream {
	if c == nil || !offer.Compression || offer.Datacenter == c.datacenter() {
		return st
	}
	// Only the connecting node reports the traffic of a connection.
	return &compressedServerStream{st, c.newStreamCodec(bulk, new(atomic.Uint64))}
}

func (c *Compression) newStreamCodec(bulk bool, saved *atomic.Uint64) streamCodec {
	coders := c.requestCoders
	if bulk {
		coders = c.bulkCoders
	}
	return streamCodec{
		out: compressingSender{codec: peerwire.NewCodec(), compressor: coders.NewCompressor(), saved: saved},
		in:  decompressingReceiver{decompressor: coders.NewDecompressor(), saved: saved},
	}
}

// streamCodec holds the wrappers that a compressed stream passes to gRPC in place of its messages.
// The stream's writer owns out, and its reader owns in. Both are reused, so a frame that stays plain
// costs no allocation.
type streamCodec struct {
	out compressingSender
	in  decompressingReceiver
}

func (c *streamCodec) send(sendMsg func(any) error, m any) error {
	c.out.message = m
	defer func() { c.out.message = nil }()
	return sendMsg(&c.out)
}

// receive receives a frame into m, which must be an *incomingFrame.
func (c *streamCodec) receive(recvMsg func(any) error, m any) error {
	c.in.frame = m.(*incomingFrame)
	defer func() { c.in.frame = nil }()
	return recvMsg(&c.in)
}

type compressingSender struct {
	codec      peerwire.Codec
	compressor *compression.Compressor
	saved      *atomic.Uint64
	message    any
}

// Encode implements frames.Sender.
func (s *compressingSender) Encode() (mem.BufferSlice, error) {
	plain, err := s.codec.Marshal(s.message)
	if err != nil {
		return nil, err
	}
	size := plain.Len()
	data, err := s.compressor.Compress(plain)
	if err == nil && data.Len() < size {
		s.saved.Add(uint64(size - data.Len()))
	}
	return data, err
}

type decompressingReceiver struct {
	decompressor *compression.Decompressor
	saved        *atomic.Uint64
	frame        *incomingFrame
}

// Decode implements frames.Receiver. All limits of incomingFrame apply to the decompressed bytes.
func (r *decompressingReceiver) Decode(b []byte) error {
	err := r.decompressor.Decompress(b, r.frame.maxBytes, r.frame)
	if err == nil && len(b) < r.frame.size {
		r.saved.Add(uint64(r.frame.size - len(b)))
	}
	return err
}

type compressedClientStream struct {
	clientStream
	codec streamCodec
}

func (s *compressedClientStream) Send(f *peerpb.Frame) error { return s.SendMsg(f) }
func (s *compressedClientStream) SendMsg(m any) error        { return s.codec.send(s.clientStream.SendMsg, m) }
func (s *compressedClientStream) RecvMsg(m any) error {
	return s.codec.receive(s.clientStream.RecvMsg, m)
}

type compressedServerStream struct {
	serverStream
	codec streamCodec
}

// Send sends a frame. The handshake message stays plain, and tells the peer that its offer is accepted.
func (s *compressedServerStream) Send(f *peerpb.Frame) error {
	if f.Hello != nil {
		f.Hello.Compression = true
		return s.serverStream.Send(f)
	}
	return s.SendMsg(f)
}

func (s *compressedServerStream) SendMsg(m any) error { return s.codec.send(s.serverStream.SendMsg, m) }
func (s *compressedServerStream) RecvMsg(m any) error {
	return s.codec.receive(s.serverStream.RecvMsg, m)
}
