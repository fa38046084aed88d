package frames

import (
	"context"
	"encoding/binary"
	"errors"
	"io"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/status"
)

// transportStream is the part of gRPC's server-side HTTP/2 stream that a MessageReader uses. gRPC
// does not document these methods; TestMessageReader fails if an upgrade removes them.
type transportStream interface {
	ReadMessageHeader(header []byte) error
	Read(n int) (mem.BufferSlice, error)
	RecvCompress() string
}

// MessageReader receives the messages of an incoming gRPC call in two steps: NextSize and then
// ReadBody. A server can reserve memory for the message in between. Until ReadBody is called, flow
// control limits the sender to the stream's window. gRPC's RecvMsg cannot do that: it buffers the
// whole message.
//
// Each call of NextSize must be followed by ReadBody, unless the RPC ends. NextSize and ReadBody
// return gRPC status errors, or the error that broke the connection.
type MessageReader struct {
	stream transportStream
	size   int
	header [5]byte // a compression flag and a big-endian length
}

// NewMessageReader returns a reader for the call that ctx belongs to. It returns nil if the call did
// not arrive over HTTP/2, or if it is compressed and so does not reveal its size.
func NewMessageReader(ctx context.Context) *MessageReader {
	stream, ok := grpc.ServerTransportStreamFromContext(ctx).(transportStream)
	if !ok || stream.RecvCompress() != "" && stream.RecvCompress() != "identity" {
		return nil
	}
	return &MessageReader{stream: stream}
}

// NextSize waits for the next message and returns its size, which must not exceed maxBytes. It
// returns io.EOF if the client has sent its last message.
func (r *MessageReader) NextSize(maxBytes int) (int, error) {
	if err := r.stream.ReadMessageHeader(r.header[:]); err != nil {
		return 0, truncatedToStatus(err)
	}
	size := binary.BigEndian.Uint32(r.header[1:])
	switch {
	case int64(size) > int64(maxBytes):
		// Clients recognize gRPC's wording of this error.
		return 0, status.Errorf(codes.ResourceExhausted,
			"grpc: received message larger than max (%d vs. %d)", size, maxBytes)
	case r.header[0] != 0:
		return 0, status.Error(codes.Internal, "the message is marked as compressed, but the call has no encoding")
	}
	r.size = int(size)
	return r.size, nil
}

// ReadBody receives the message whose size NextSize returned. The caller must free m.
func (r *MessageReader) ReadBody(m *RawMessage) (err error) {
	if m.data, err = r.stream.Read(r.size); errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return truncatedToStatus(err)
}

func truncatedToStatus(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return status.Error(codes.Internal, "the call ended in the middle of a message")
	}
	return err
}
