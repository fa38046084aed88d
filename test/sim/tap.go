package sim

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/testcluster/memnet"
	"github.com/starling-db/starling/internal/transport"
	"github.com/starling-db/starling/internal/transport/compression"
)

// message is a peer request or reply that is about to be sent.
type message struct {
	from, to hostID
	// kind is the request type, such as CompareRoots. There are four special cases: an Attest that
	// only asks for the receiver's process ID is "Confirm", a Decide is named after its Paxos
	// phase, "PREPARE" or "ACCEPT", a WriteBatch that carries a group of single writes is "Write", and one
	// that carries repairs is "Handoff".
	kind    string
	isReply bool
	request *peerpb.PeerRequest // nil in a reply
	// compressed is true if the message's frame is compressed.
	compressed bool
}

func (m message) String() string {
	if m.isReply {
		return "the answer to " + m.kind
	}
	return m.kind
}

// singleWriteStates returns the encoded states of a request of the kind "Write", which may be a group.
func (m message) singleWriteStates() [][]byte {
	if batch := m.request.GetWriteBatch(); batch.GetSingleWrites() {
		return batch.GetStates()
	}
	if write := m.request.GetWrite(); write != nil {
		return [][]byte{write.GetState()}
	}
	return nil
}

// batchKinds maps the kind of a single-item request to that of its batched form.
var batchKinds = map[string]string{"Write": "WriteBatch", "Read": "ReadDigests"}

// hasKind reports whether m has the given kind, or is the batched form of that kind.
func (m message) hasKind(kind string) bool {
	batched, ok := batchKinds[kind]
	return m.kind == kind || ok && m.kind == batched
}

// tapAction is a tap's decision about a message.
type tapAction int

const (
	deliver tapAction = iota
	// failRequest strips the request's body, so that the receiver rejects it. The connection
	// stays open, unless the frame is compressed or partly sent and so cannot be changed.
	failRequest
	// resetConn resets the connection, dropping this message and all others in flight.
	resetConn
)

// tap observes every peer message. It runs synchronously in the sender and may crash either node.
type tap func(message) tapAction

// peerPort is the suffix of every peer address.
const peerPort = ":7401"

// tapDecoder decodes one direction of a peer connection: HTTP/2 frames, the gRPC messages in their
// DATA, and the peerpb.Frame in each message.
type tapDecoder struct {
	from, to hostID
	tap      tap

	mu           sync.Mutex
	partialFrame []byte            // incomplete HTTP/2 frame
	streams      map[uint32][]byte // incomplete gRPC message per stream
	// decompressor serves the whole connection, which carries only one stream.
	decompressor *compression.Decompressor
	fragments    []byte // incomplete frame of a paced stream
	// sent tracks requests in this direction, and received those in the opposite one.
	sent, received *pendingRequests
}

// pendingRequests holds the kinds of unanswered requests in one direction, by stream and ID.
type pendingRequests struct {
	mu    sync.Mutex
	kinds map[[2]uint64]string
}

func newPendingRequests() *pendingRequests { return &pendingRequests{kinds: map[[2]uint64]string{}} }

func (q *pendingRequests) add(stream uint32, id uint64, kind string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.kinds[[2]uint64{uint64(stream), id}] = kind
}

// take removes a request and returns its kind.
func (q *pendingRequests) take(stream uint32, id uint64) string {
	q.mu.Lock()
	defer q.mu.Unlock()
	at := [2]uint64{uint64(stream), id}
	defer delete(q.kinds, at)
	return q.kinds[at]
}

// http2Preface is the HTTP/2 client connection preface.
const http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"

const (
	frameHeaderSize = 9
	frameTypeData   = 0
	grpcHeaderSize  = 5
)

func newTapFilters(observe tap, from, to hostID) (out, back memnet.Filter) {
	outbound, inbound := newPendingRequests(), newPendingRequests()
	coders := compression.NewCoders()
	near := &tapDecoder{
		from: from, to: to, tap: observe, streams: map[uint32][]byte{}, sent: outbound, received: inbound,
		decompressor: coders.NewDecompressor(),
	}
	far := &tapDecoder{
		from: to, to: from, tap: observe, streams: map[uint32][]byte{}, sent: inbound, received: outbound,
		decompressor: coders.NewDecompressor(),
	}
	return near.filter, far.filter
}

// decodedFrame is a peerpb.Frame with its encoding and its messages, requests first.
type decodedFrame struct {
	encoded  []byte
	frame    *peerpb.Frame
	messages []message
}

// Decode implements frames.Receiver.
func (d *decodedFrame) Decode(b []byte) error { return proto.Unmarshal(b, d.frame) }

// filter implements memnet.Filter. It passes each message in b to the tap, and returns the bytes to
// send, which have the same length as b. It returns false to reset the connection.
func (t *tapDecoder) filter(b []byte) (replacement []byte, intact bool) {
	for _, s := range t.decodeFrames(b) {
		unchanged := true
		for i, m := range s.messages {
			switch t.tap(m) {
			case resetConn:
				return b, false
			case failRequest:
				s.frame.Requests[i] = &peerpb.PeerRequest{Id: m.request.GetId(), TimeoutUs: m.request.GetTimeoutUs()}
				unchanged = false
			}
		}
		if unchanged {
			continue
		}
		at := bytes.Index(b, s.encoded)
		// A frame cannot change if a part of it was already sent, or if later frames may refer to its bytes.
		if at < 0 || compression.IsCompressed(s.encoded) {
			return b, false
		}
		b = bytes.Clone(b)
		copy(b[at:], encodePadded(s.frame, len(s.encoded)))
	}
	return b, true
}

// encodePadded encodes a frame and pads it to size with an unknown field.
func encodePadded(f *peerpb.Frame, size int) []byte {
	b, err := proto.Marshal(f)
	if err != nil {
		panic(err) // a decoded frame always encodes
	}
	const key = 15<<3 | 2
	switch fill := size - len(b); {
	case fill < 2:
		panic("sim: a request without a body")
	case fill < 128:
		b = append(b, key, byte(fill-2))
	default:
		fill -= 4
		b = append(b, key, byte(fill)|0x80, byte(fill>>7)|0x80, byte(fill>>14))
	}
	return append(b, make([]byte, size-len(b))...)
}

func (t *tapDecoder) decodeFrames(b []byte) (out []decodedFrame) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.partialFrame = append(t.partialFrame, b...)
	if len(t.partialFrame) >= len(http2Preface) && string(t.partialFrame[:len(http2Preface)]) == http2Preface {
		t.partialFrame = t.partialFrame[len(http2Preface):]
	}
	for len(t.partialFrame) >= frameHeaderSize {
		size := int(t.partialFrame[0])<<16 | int(t.partialFrame[1])<<8 | int(t.partialFrame[2])
		if len(t.partialFrame) < frameHeaderSize+size {
			break
		}
		if t.partialFrame[3] == frameTypeData {
			id := binary.BigEndian.Uint32(t.partialFrame[5:])
			t.streams[id] = append(t.streams[id], t.partialFrame[frameHeaderSize:frameHeaderSize+size]...)
			out = append(out, t.decodeStream(id)...)
		}
		t.partialFrame = t.partialFrame[frameHeaderSize+size:]
	}
	return out
}

// decodeStream consumes and decodes the complete gRPC messages of a stream.
func (t *tapDecoder) decodeStream(id uint32) (out []decodedFrame) {
	for {
		b := t.streams[id]
		if len(b) < grpcHeaderSize {
			return out
		}
		end := grpcHeaderSize + int(binary.BigEndian.Uint32(b[1:]))
		if len(b) < end {
			return out
		}
		d := decodedFrame{encoded: bytes.Clone(t.reassemble(b[grpcHeaderSize:end])), frame: new(peerpb.Frame)}
		if t.decompressor.Decompress(d.encoded, transport.MaxMessageBytes, &d) == nil {
			d.messages = t.frameMessages(id, d.frame)
			for i := range d.messages {
				d.messages[i].compressed = compression.IsCompressed(d.encoded)
			}
			out = append(out, d)
		}
		t.streams[id] = b[end:]
	}
}

// reassemble returns the frame that a message completes, or nil. That is the message itself, unless it is
// a fragment.
func (t *tapDecoder) reassemble(message []byte) []byte {
	var f peerpb.Frame
	if compression.IsCompressed(message) || proto.Unmarshal(message, &f) != nil ||
		f.Fragment == nil && f.LastFragment == nil {
		return message
	}
	t.fragments = append(append(t.fragments, f.Fragment...), f.LastFragment...)
	if f.LastFragment == nil {
		return nil
	}
	whole := t.fragments
	t.fragments = nil
	return whole
}

func (t *tapDecoder) frameMessages(stream uint32, f *peerpb.Frame) (out []message) {
	for _, r := range f.GetRequests() {
		kind := kindOf(r)
		t.sent.add(stream, r.GetId(), kind)
		out = append(out, message{from: t.from, to: t.to, kind: kind, request: r})
	}
	for _, r := range f.GetReplies() {
		out = append(out, message{from: t.from, to: t.to, kind: t.received.take(stream, r.GetId()), isReply: true})
	}
	return out
}

func kindOf(r *peerpb.PeerRequest) string {
	if a := r.GetAttest(); a != nil && a.GetThrough() == 0 {
		return "Confirm"
	}
	if r.GetWriteBatch().GetSingleWrites() {
		return "Write"
	}
	if timestamps := r.GetWriteBatch().GetTimestamps(); len(timestamps) > 0 && timestamps[0] == 0 {
		return "Handoff"
	}
	if step, decides := strings.CutPrefix(r.GetDecide().GetStep().String(), "STEP_"); decides && r.GetDecide() != nil {
		return step // PREPARE or ACCEPT
	}
	_, kind, _ := strings.Cut(fmt.Sprintf("%T", r.GetBody()), "_")
	return kind
}
