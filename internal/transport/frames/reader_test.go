package frames

import (
	"context"
	"errors"
	"io"
	"net"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// TestMessageReader reads messages from a real gRPC server stream, so it also fails if a gRPC
// upgrade removes a method of transportStream.
func TestMessageReader(t *testing.T) {
	const maxBytes = 2 << 20
	echo := func(_ any, stream grpc.ServerStream) error {
		r := NewMessageReader(stream.Context())
		if r == nil {
			return errors.New("gRPC's stream does not implement transportStream")
		}
		for {
			size, err := r.NextSize(maxBytes)
			if errors.Is(err, io.EOF) {
				return nil
			} else if err != nil {
				return err
			}
			var raw RawMessage
			var m pb.PutRequest
			if err := errors.Join(r.ReadBody(&raw), raw.Decode(&m), stream.SendMsg(&m)); err != nil {
				return err
			}
			if raw.Free(); size != proto.Size(&m) {
				t.Errorf("NextSize returned %d for a message of %d bytes", size, proto.Size(&m))
			}
		}
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := grpc.NewServer(grpc.UnknownServiceHandler(echo), grpc.StaticStreamWindowSize(64<<10))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for size, want := range map[int]codes.Code{
		0: codes.OK, 10: codes.OK, 1 << 20: codes.OK, maxBytes: codes.ResourceExhausted,
	} {
		sent, got := &pb.PutRequest{Value: make([]byte, size)}, new(pb.PutRequest)
		err := conn.Invoke(t.Context(), "/test/Echo", sent, got)
		if status.Code(err) != want || err == nil && !proto.Equal(sent, got) {
			t.Errorf("a value of %d bytes came back with %d bytes and error %v", size, len(got.GetValue()), err)
		}
	}
	if NewMessageReader(context.Background()) != nil {
		t.Error("got a reader for a context without a gRPC stream")
	}
}
