package inprocess

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// slowServer answers every call with a large reply after a delay, regardless of its deadline.
type slowServer struct {
	Interceptor
	delay    time.Duration
	releases int
}

func (s *slowServer) UnaryInterceptor(context.Context, any, *grpc.UnaryServerInfo, grpc.UnaryHandler) (any, error) {
	time.Sleep(s.delay)
	return &frames.TrackedMessage{Message: &pb.PutResponse{}, OnRelease: func() { s.releases++ }}, nil
}

func TestBlockedCallIsAbandoned(t *testing.T) {
	for delay, want := range map[time.Duration]codes.Code{
		0:                                  codes.OK,
		time.Second + abandonGracePeriod/2: codes.OK,
		time.Hour:                          codes.DeadlineExceeded,
	} {
		synctest.Test(t, func(t *testing.T) {
			pool := workers.New(0, 0)
			defer pool.Close()
			server := &slowServer{delay: delay}
			conn := NewDetachedConn(pool, server, Service{ServiceDesc: &pb.KV_ServiceDesc})
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := pb.NewKVClient(conn).Put(ctx, &pb.PutRequest{})
			if status.Code(err) != want {
				t.Errorf("delay %v: got %v, want %v", delay, err, want)
			}
			conn.Wait()
			if server.releases != 1 {
				t.Errorf("delay %v: the reply's quota was released %d times, want once", delay, server.releases)
			}
		})
	}
}
