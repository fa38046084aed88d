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
	WriteStatus(*status.Status) error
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
	unread int     // bytes of the current message that have not been received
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
	r.unread = int(size)
	return r.unread, nil
}

// ReadBody receives the message whose size NextSize returned. The caller must free m.
func (r *MessageReader) ReadBody(m *RawMessage) error {
	_, err := r.ReadPart(m, r.unread)
	return err
}

// ReadPart appends up to n more bytes of the message to m, and reports whether m is complete. The caller
// must free m, even after an error.
func (r *MessageReader) ReadPart(m *RawMessage, n int) (complete bool, _ error) {
	n = min(n, r.unread)
	part, err := r.stream.Read(n)
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	if err != nil {
		return false, truncatedToStatus(err)
	}
	if m.data == nil {
		m.data = part
	} else {
		m.data = append(m.data, part...)
	}
	r.unread -= n
	return r.unread == 0, nil
}

// Abort ends the call with the status of err. It may be called during a read, which then fails.
func (r *MessageReader) Abort(err error) {
	_ = r.stream.WriteStatus(status.Convert(err)) // fails only if the call has already ended
}

func truncatedToStatus(err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return status.Error(codes.Internal, "the call ended in the middle of a message")
	}
	return err
}
