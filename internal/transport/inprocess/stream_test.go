package inprocess

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// lingeringServer ends a stream one second after its cancellation.
type lingeringServer struct {
	Interceptor
	hasReturned bool
}

func (s *lingeringServer) StreamInterceptor(
	_ any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, _ grpc.StreamHandler,
) error {
	<-stream.Context().Done()
	time.Sleep(time.Second)
	s.hasReturned = true
	return nil
}

func TestCloseStreamsWaitsForHandlers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := new(lingeringServer)
		conn := NewConn(server, Service{ServiceDesc: &pb.KV_ServiceDesc})
		ctx, closeStreams := WithStreams(t.Context())
		if _, err := pb.NewKVClient(conn).Scan(ctx, &pb.ScanRequest{}); err != nil {
			t.Fatal(err)
		}
		closeStreams()
		if !server.hasReturned {
			t.Error("the handler is still running")
		}
	})
}
