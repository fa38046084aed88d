package cli

import (
	"context"
	"net"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// If any package registers a gRPC decompressor, nodes decompress requests from unauthenticated
// clients, and a few bytes can expand to gigabytes. This test fails if a dependency registers one.
func TestNoDecompressors(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	registered := []string{"unknown, because the handler did not run"}
	server := grpc.NewServer(grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		// The client advertises all registered compressors.
		registered, err = grpc.ClientSupportedCompressors(stream.Context())
		return err
	}))
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	conn, err := grpc.NewClient(listener.Addr().String(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	// The health service is not registered, so this call reaches the handler above.
	_, _ = healthpb.NewHealthClient(conn).Check(context.Background(), &healthpb.HealthCheckRequest{})
	if names := strings.Join(registered, ""); err != nil || names != "" {
		t.Errorf("registered with gRPC: %q, %v", names, err)
	}
}
