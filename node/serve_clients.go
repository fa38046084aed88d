package node

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"

	"github.com/starling-db/starling/internal/security/tlsconn"
	"github.com/starling-db/starling/internal/transport/frames"
	"github.com/starling-db/starling/internal/transport/inprocess"
	"github.com/starling-db/starling/internal/transport/nodehttp"
	"github.com/starling-db/starling/node/admission"
	"github.com/starling-db/starling/node/config"
	"github.com/starling-db/starling/node/kv"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Limits of the client port.
const (
	maxClientStreams = 1000
	// maxClientMessageBytes is large enough for a batch of values as well as the largest single
	// value.
	maxClientMessageBytes = 64 << 20

	// The flow control windows are static, because gRPC's dynamic sizing sends a ping with nearly
	// every burst of frames. The stream window is config.MemoryBudget.StreamWindow.
	clientConnWindowBytes = 16 << 20

	clientBufferBytes = 64 << 10
)

// clientServer is the gRPC server of the client port.
type clientServer struct {
	*grpc.Server
	health *health.Server
	kv     *kv.Service
}

// clientMessageLimit returns the maximum size of a client's message. The Go client's maxRequestBytes
// must be at least the largest result.
func clientMessageLimit(cfg config.Config) int {
	return max(maxClientMessageBytes, 2*int(cfg.MaxValueBytes))
}

func newClientServer(
	cfg config.Config, memory config.MemoryBudget, tls *tlsconn.Layer, gate *admission.Gate, items *kv.Service,
	cluster pb.ClusterServer, dataServices []inprocess.Service, isSpare func() bool,
) *clientServer {
	srv := grpc.NewServer(
		grpc.Creds(tls.Credentials()),
		grpc.MaxRecvMsgSize(clientMessageLimit(cfg)),
		grpc.MaxConcurrentStreams(maxClientStreams),
		grpc.MaxHeaderListSize(16<<10),
		grpc.ConnectionTimeout(5*time.Second),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: 5 * time.Second, PermitWithoutStream: true,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: 30 * time.Second, Timeout: 10 * time.Second}),
		grpc.WaitForHandlers(true),
		// This codec lets KV.Session streams inspect a message before decoding it.
		grpc.ForceServerCodecV2(frames.NewCodec()),
		grpc.StaticStreamWindowSize(int32(memory.StreamWindow)),
		grpc.StaticConnWindowSize(clientConnWindowBytes),
		grpc.ReadBufferSize(clientBufferBytes),
		grpc.WriteBufferSize(clientBufferBytes),
		grpc.UnaryInterceptor(gate.UnaryInterceptor),
		grpc.StreamInterceptor(gate.StreamInterceptor),
	)
	for _, s := range dataServices {
		srv.RegisterService(s.ServiceDesc, s.Impl)
	}
	srv.RegisterService(gate.ClusterServiceDesc(), cluster)
	s := &clientServer{Server: srv, health: health.NewServer(), kv: items}
	healthpb.RegisterHealthServer(srv, spareHealth{s.health, isSpare})
	s.setServing(false)
	reflection.Register(srv)
	return s
}

// spareHealth adds a service name to the standard health service. A spare reports SERVING only for that name, so
// that load balancers send it no requests.
type spareHealth struct {
	*health.Server
	isSpare func() bool
}

func (h spareHealth) Check(ctx context.Context, req *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	switch {
	case req.GetService() != nodehttp.SpareProbe:
		return h.Server.Check(ctx, req)
	case h.isSpare():
		return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_SERVING}, nil
	}
	return &healthpb.HealthCheckResponse{Status: healthpb.HealthCheckResponse_NOT_SERVING}, nil
}

// setServing sets the status that the standard health service reports for the server, KV and
// Cluster.
func (s *clientServer) setServing(serving bool) {
	status := healthpb.HealthCheckResponse_NOT_SERVING
	if serving {
		status = healthpb.HealthCheckResponse_SERVING
	}
	for _, service := range []string{"", pb.KV_ServiceDesc.ServiceName, pb.Cluster_ServiceDesc.ServiceName} {
		s.health.SetServingStatus(service, status)
	}
}

// drain waits for in-flight requests, and aborts them when ctx is canceled.
func (s *clientServer) drain(ctx context.Context) {
	stopped := make(chan struct{})
	go func() {
		defer close(stopped)
		s.GracefulStop()
	}()
	select {
	case <-stopped:
	case <-ctx.Done():
		s.Stop()
		<-stopped
	}
	s.kv.Wait()
}
