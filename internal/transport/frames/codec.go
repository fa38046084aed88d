// Package frames contains the code shared by gRPC streams that batch many requests into one message
// (a frame): a Codec that lets the receiver check a message before decoding it, and helpers for
// batching and backpressure.
//
// Clients' KV.Session streams and the streams between nodes both use it. Each has its own multiplexer,
// because they handle deadlines, limits and failures differently.
package frames

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/encoding"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/encoding/protolimit"
	"github.com/starling-db/starling/internal/transport/wire"
	pb "github.com/starling-db/starling/proto/starling/v1"

	_ "google.golang.org/grpc/encoding/proto" // registers the codec that Codec wraps
)

// ErrTooLarge indicates a frame with too many bytes, items or fields. ErrMalformed indicates a
// frame that is not valid protobuf.
var (
	ErrTooLarge  = errors.New("frame too large")
	ErrMalformed = errors.New("malformed frame")
)

// RequestSizeHeader is the gRPC metadata key in which a client declares its request size, so that a
// node can delay a large request before receiving it.
const RequestSizeHeader = "starling-request-bytes"

// ClusterHeader is the gRPC metadata key in which a client sends the hex id of the cluster that it
// expects. If the call reaches another cluster, the ErrorInfo returns that id under the key
// ExpectedClusterKey.
const (
	ClusterHeader      = "starling-cluster-id"
	ExpectedClusterKey = "expected_cluster_id"
)

// Receiver is passed to gRPC's RecvMsg in place of a message, to validate a frame before decoding
// it. A byte limit alone does not bound memory, because an empty request takes two bytes on the
// wire but about a hundred in memory.
type Receiver interface {
	// Decode decodes a frame. An error ends the stream.
	//
	// The caller may reuse b if len(b) <= wire.MaxCopiedBytes, so Decode must keep no pointer into
	// such a buffer. wire.Unmarshal follows this rule.
	Decode(b []byte) error
}

// Sender is passed to gRPC's SendMsg in place of a message, to produce the message's bytes itself.
type Sender interface {
	// Encode returns the bytes to send, which gRPC frees. An error ends the stream.
	Encode() (mem.BufferSlice, error)
}

// RawMessage is a received message that is not yet decoded, so that the receiver can check its size
// first.
type RawMessage struct{ data mem.BufferSlice }

// Len returns the encoded size in bytes.
func (a *RawMessage) Len() int { return a.data.Len() }

// Decode unmarshals the message into v, which is a protobuf message or a Receiver.
func (a *RawMessage) Decode(v any) error { return NewCodec().Unmarshal(a.data, v) }

// DecodeWithin is like Decode, with a lower limit on the memory that the nested messages and list
// elements of a protobuf message may take (see protolimit.CheckOverhead).
func (a *RawMessage) DecodeWithin(v any, maxOverhead int64) error {
	m, isMessage := v.(proto.Message)
	if !isMessage {
		return a.Decode(v)
	}
	buf := a.data.MaterializeToBuffer(mem.DefaultBufferPool())
	defer buf.Free()
	if err := protolimit.CheckOverhead(buf.ReadOnlyData(), m, maxOverhead); err != nil {
		return err
	}
	return proto.Unmarshal(buf.ReadOnlyData(), m)
}

// Free releases the message's buffers.
func (a *RawMessage) Free() {
	a.data.Free()
	a.data = nil
}

// TrackedMessage wraps an outgoing message. OnRelease is called when the encoded bytes have been
// written to the connection or dropped. It may never be called if the connection breaks.
type TrackedMessage struct {
	Message   proto.Message
	OnRelease func()
}

func (l *TrackedMessage) marshal() (mem.BufferSlice, error) {
	b, err := proto.Marshal(l.Message)
	if err != nil {
		l.OnRelease()
		return nil, err
	}
	if mem.IsBelowBufferPoolingThreshold(cap(b)) { // gRPC does not release small buffers
		l.OnRelease()
	}
	return mem.BufferSlice{mem.NewBuffer(&b, releaseCallback(l.OnRelease))}, nil
}

// releaseCallback is a mem.BufferPool that runs a callback when gRPC releases a buffer.
type releaseCallback func()

// Get is never called.
func (releaseCallback) Get(length int) *[]byte { b := make([]byte, length); return &b }

// Put runs the callback.
func (f releaseCallback) Put(*[]byte) { f() }

// Codec extends gRPC's protobuf codec with support for Sender, Receiver, *RawMessage and
// *TrackedMessage. It encodes KV.Session replies with the faster package wire.
type Codec struct{ encoding.CodecV2 }

// NewCodec returns the codec.
func NewCodec() Codec { return Codec{encoding.GetCodecV2("proto")} }

// Marshal encodes a message.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	switch out := v.(type) {
	case *TrackedMessage:
		return out.marshal()
	case *pb.SessionReplies:
		return Encode(out, wire.Size(out), wire.Encode)
	case Sender:
		return out.Encode()
	}
	return c.CodecV2.Marshal(v)
}

// Encode has encode write m into a buffer of the given size, which is pooled unless it is small.
func Encode(m proto.Message, size int, encode func([]byte, proto.Message) error) (mem.BufferSlice, error) {
	if mem.IsBelowBufferPoolingThreshold(size) {
		b := make([]byte, size)
		return mem.BufferSlice{mem.SliceBuffer(b)}, encode(b, m)
	}
	b := buffers.Get(size)
	if err := encode(*b, m); err != nil {
		buffers.Put(b)
		return nil, err
	}
	return mem.BufferSlice{mem.NewBuffer(b, &buffers)}, nil
}

// Unmarshal decodes a message, or delegates to v if it is a Receiver. gRPC has already limited the
// length of data, and package protolimit limits the decoded size.
func (c Codec) Unmarshal(data mem.BufferSlice, v any) error {
	switch in := v.(type) {
	case *RawMessage:
		data.Ref()
		in.data = data
		return nil
	case Receiver:
		buf := data.MaterializeToBuffer(&buffers)
		defer buf.Free()
		return in.Decode(buf.ReadOnlyData())
	case *pb.SessionReplies:
		buf := data.MaterializeToBuffer(&buffers)
		defer buf.Free()
		return wire.Unmarshal(buf.ReadOnlyData(), in)
	case proto.Message:
		buf := data.MaterializeToBuffer(mem.DefaultBufferPool())
		defer buf.Free()
		return protolimit.Unmarshal(buf.ReadOnlyData(), in)
	}
	return c.CodecV2.Unmarshal(data, v)
}

// WalkFields iterates over the top-level fields of the encoded message b and fails if there are
// more than maxCount. Unknown fields count too, so that they cannot bypass the limit. If visit is
// non-nil, it is called with the contents of each length-delimited field; an error from it stops
// the walk.
func WalkFields(b []byte, maxCount int, visit func(num protowire.Number, field []byte) error) error {
	for fields := 0; len(b) > 0; fields++ {
		if fields >= maxCount {
			return fmt.Errorf("%w: more than %d fields", ErrTooLarge, maxCount)
		}
		num, typ, n := protowire.ConsumeTag(b)
		if n < 0 {
			return fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		b = b[n:]
		if n = protowire.ConsumeFieldValue(num, typ, b); n < 0 {
			return fmt.Errorf("%w: %w", ErrMalformed, protowire.ParseError(n))
		}
		if typ == protowire.BytesType && visit != nil {
			field, _ := protowire.ConsumeBytes(b)
			if err := visit(num, field); err != nil {
				return err
			}
		}
		b = b[n:]
	}
	return nil
}

// BatchSize returns how many messages from the front of the waiting queue fit in one frame, and
// their total size. A frame holds at most maxCount messages and maxBytes bytes, except that an
// oversized message gets its own frame.
func BatchSize[M any](waiting []M, maxCount, maxBytes int, size func(M) int) (count, total int) {
	for _, m := range waiting {
		next := size(m)
		if count >= maxCount || count > 0 && total+next > maxBytes {
			break
		}
		count++
		total += next
	}
	return count, total
}

// WaitWhileFull blocks a stream's reader while replies are backed up, so that flow control pushes
// back on a peer that sends without reading. It calls full again after each signal on the dequeued
// channel, until full returns false. It returns false if ctx is done.
func WaitWhileFull(ctx context.Context, dequeued <-chan struct{}, full func() bool) bool {
	for full() {
		select {
		case <-dequeued:
		case <-ctx.Done():
			return false
		}
	}
	return ctx.Err() == nil
}
