package transport

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/peerwire"
)

// The fields of peerpb.Frame that a pacer handles itself. Each is the only field of its message.
const (
	fragmentField     protowire.Number = 6
	lastFragmentField protowire.Number = 7
	receivedField     protowire.Number = 8
)

// messageStream is either end of a gRPC stream.
type messageStream interface {
	SendMsg(any) error
	RecvMsg(any) error
}

// pacer applies a window to one end of a background stream. It splits large frames into fragments,
// and the other end acknowledges each message on arrival. The window therefore also holds within a
// single large value, sees through the buffers of gRPC and the kernel, and measures no time that the
// peer spends on a request.
//
// One goroutine may call SendMsg while another calls RecvMsg, and a third must run sendAcks. SendMsg
// makes progress only while RecvMsg is being called.
type pacer struct {
	ctx    context.Context
	stream messageStream
	codec  peerwire.Codec

	sendLock chan struct{} // held while sending on stream

	mu     sync.Mutex
	window window

	numArrivals atomic.Uint64 // messages of any kind that have arrived
	numToAck    atomic.Uint64
	ackDueCh    chan struct{}
	ackedCh     chan struct{}

	// fragments holds the beginning of the next frame. The reader owns it.
	fragments     mem.BufferSlice
	fragmentBytes int
}

// newPacer returns a pacer that stops when ctx is done.
func newPacer(ctx context.Context, stream messageStream) *pacer {
	return &pacer{
		ctx: ctx, stream: stream, codec: peerwire.NewCodec(), window: newWindow(),
		sendLock: make(chan struct{}, 1), ackDueCh: make(chan struct{}, 1), ackedCh: make(chan struct{}, 1),
	}
}

// encodedMessage is a frames.Sender whose bytes are ready.
type encodedMessage mem.BufferSlice

func (m encodedMessage) Encode() (mem.BufferSlice, error) { return mem.BufferSlice(m), nil }

// SendMsg sends a frame. It returns once the window has admitted the last fragment.
func (p *pacer) SendMsg(m any) error {
	data, err := p.codec.Marshal(m)
	if err != nil {
		return err
	}
	if data.Len() <= p.nextFragmentBytes() {
		return p.sendWithinWindow(data)
	}
	rest := data.Reader()
	data.Free() // the reader holds its own reference
	defer rest.Close()
	for rest.Remaining() > 0 {
		if err := p.sendWithinWindow(nextFragment(rest, p.nextFragmentBytes())); err != nil {
			return err
		}
	}
	return nil
}

// nextFragment encodes a fragment with up to size bytes from rest.
func nextFragment(rest *mem.Reader, size int) mem.BufferSlice {
	field := fragmentField
	if rest.Remaining() <= size {
		field, size = lastFragmentField, rest.Remaining()
	}
	header := protowire.AppendVarint(protowire.AppendTag(nil, field, protowire.BytesType), uint64(size))
	body := frames.Buffers().Get(size)
	_, _ = io.ReadFull(rest, *body) // rest is in memory and has enough bytes
	return mem.BufferSlice{mem.SliceBuffer(header), mem.NewBuffer(body, frames.Buffers())}
}

func (p *pacer) nextFragmentBytes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.window.fragmentBytes()
}

func (p *pacer) windowBytes() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.window.size
}

// frameBytes lowers the size limit of a frame to about one window. Calls then wait in the queue, from
// which they can still be removed. A nil pacer returns limit.
func (p *pacer) frameBytes(limit int) int {
	if p == nil {
		return limit
	}
	return min(limit, max(p.windowBytes(), initialWindowBytes))
}

func (p *pacer) sendWithinWindow(data mem.BufferSlice) error {
	for {
		p.mu.Lock()
		admitted := p.window.trySend(data.Len(), time.Now())
		p.mu.Unlock()
		if admitted {
			return p.send(data)
		}
		select {
		case <-p.ackedCh:
		case <-p.ctx.Done():
			return context.Cause(p.ctx)
		}
	}
}

func (p *pacer) send(data mem.BufferSlice) error {
	unlock, err := workers.Acquire(p.ctx, p.sendLock)
	if err != nil {
		return err
	}
	defer unlock()
	return p.stream.SendMsg(encodedMessage(data))
}

// sendAcks acknowledges incoming messages until the stream ends. The reader cannot do that itself: if
// both readers blocked in a send, neither would read again.
func (p *pacer) sendAcks() {
	for {
		select {
		case <-p.ackDueCh:
		case <-p.ctx.Done():
			return
		}
		count := p.numToAck.Swap(0)
		if count == 0 {
			continue
		}
		ack := protowire.AppendVarint(protowire.AppendTag(nil, receivedField, protowire.VarintType), count)
		if p.send(mem.BufferSlice{mem.SliceBuffer(ack)}) != nil {
			return // the reader reports the stream's error
		}
	}
}

// RecvMsg receives the next frame into m, which must be a frames.Receiver.
func (p *pacer) RecvMsg(m any) error {
	in := pacedReceiver{pacer: p, frame: m.(frames.Receiver)}
	for !in.complete {
		if err := p.stream.RecvMsg(&in); err != nil {
			return err
		}
	}
	return nil
}

// pacedReceiver decodes messages until a frame is complete.
type pacedReceiver struct {
	*pacer
	frame    frames.Receiver
	complete bool
}

// Decode implements frames.Receiver.
func (in *pacedReceiver) Decode(b []byte) error {
	in.numArrivals.Add(1)
	field, wireType, n := protowire.ConsumeTag(b)
	if field == receivedField && wireType == protowire.VarintType {
		return in.onAck(b[n:])
	}
	in.numToAck.Add(1)
	workers.Notify(in.ackDueCh)
	if (field == fragmentField || field == lastFragmentField) && wireType == protowire.BytesType {
		return in.onFragment(b[n:], field == lastFragmentField)
	}
	if len(in.fragments) > 0 {
		return fmt.Errorf("%w: the previous frame lacks its last fragment", frames.ErrMalformed)
	}
	in.complete = true
	return in.frame.Decode(b)
}

func (p *pacer) onAck(value []byte) error {
	count, n := protowire.ConsumeVarint(value)
	p.mu.Lock()
	defer p.mu.Unlock()
	if n != len(value) || !p.window.acknowledge(count, time.Now()) {
		return fmt.Errorf("%w: an acknowledgment does not match the messages in flight", frames.ErrMalformed)
	}
	workers.Notify(p.ackedCh)
	return nil
}

func (in *pacedReceiver) onFragment(value []byte, last bool) error {
	data, n := protowire.ConsumeBytes(value)
	// The minimum size bounds the memory that the list of fragments takes besides their data.
	if n != len(value) || !last && len(data) < minFragmentBytes {
		return fmt.Errorf("%w: a fragment has an invalid length", frames.ErrMalformed)
	}
	in.fragmentBytes += len(data)
	if in.fragmentBytes > MaxMessageBytes {
		return fmt.Errorf("%w: the fragments exceed %d bytes", frames.ErrTooLarge, MaxMessageBytes)
	}
	in.fragments = append(in.fragments, mem.SliceBuffer(bytes.Clone(data)))
	if !last {
		return nil
	}
	whole := in.fragments
	in.fragments, in.fragmentBytes, in.complete = nil, 0, true
	return in.codec.Unmarshal(whole, in.frame)
}

type pacedClientStream struct {
	clientStream
	pacer *pacer
}

func (s pacedClientStream) Send(f *peerpb.Frame) error { return s.pacer.SendMsg(f) }
func (s pacedClientStream) SendMsg(m any) error        { return s.pacer.SendMsg(m) }
func (s pacedClientStream) RecvMsg(m any) error        { return s.pacer.RecvMsg(m) }

type pacedServerStream struct {
	serverStream
	pacer *pacer
}

// Send sends a frame. The handshake message is not paced, and tells the peer that the later frames are.
func (s pacedServerStream) Send(f *peerpb.Frame) error {
	if f.Hello == nil {
		return s.pacer.SendMsg(f)
	}
	f.Hello.Paced = true
	data, err := s.pacer.codec.Marshal(f)
	if err != nil {
		return err
	}
	return s.pacer.send(data)
}

func (s pacedServerStream) SendMsg(m any) error { return s.pacer.SendMsg(m) }
func (s pacedServerStream) RecvMsg(m any) error { return s.pacer.RecvMsg(m) }
