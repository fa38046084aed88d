package peerwire

import (
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/peerpb"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/wire"
)

// SizedMessage wraps an outgoing message and records its encoded size.
type SizedMessage struct {
	Message proto.Message
	Size    int // encoded size in bytes, set by Codec.Marshal
}

// Codec extends frames.Codec for the streams between nodes: it encodes frames with this package, and
// supports *SizedMessage.
type Codec struct{ frames.Codec }

// NewCodec returns the codec.
func NewCodec() Codec { return Codec{frames.NewCodec()} }

// Marshal encodes a message.
func (c Codec) Marshal(v any) (mem.BufferSlice, error) {
	switch out := v.(type) {
	case *SizedMessage:
		data, err := c.Marshal(out.Message)
		out.Size = data.Len()
		return data, err
	case *peerpb.Frame:
		size := Size(out)
		if size > wire.MaxCopiedBytes {
			return encodeWithoutCopying(out)
		}
		return frames.Encode(out, size, encodeTo)
	}
	return c.Codec.Marshal(v)
}

// encodeWithoutCopying marshals a frame into buffers that point to the frame's large item states
// instead of copying them. This is safe because an encoded state is immutable, and it lets the
// messages to all replicas share the same bytes.
func encodeWithoutCopying(m proto.Message) (data mem.BufferSlice, err error) {
	parts, err := encodeParts(m)
	for _, part := range parts {
		data = append(data, mem.SliceBuffer(part))
	}
	return data, err
}
