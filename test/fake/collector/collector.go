// Package collector is an in-process OpenTelemetry collector for tests. It receives traces over
// OTLP/gRPC.
package collector

import (
	"context"
	"net"
	"sync"
	"testing"

	collectorv1 "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	tracev1 "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/grpc"
)

// Collector stores the export requests that it receives. It is safe for concurrent use.
type Collector struct {
	// Addr is the host:port that the collector listens on.
	Addr string

	mu       sync.Mutex
	messages []*collectorv1.ExportTraceServiceRequest
}

// Start runs a collector until the test ends.
func Start(t testing.TB) *Collector {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c, server := &Collector{Addr: listener.Addr().String()}, grpc.NewServer()
	server.RegisterService(&grpc.ServiceDesc{
		ServiceName: "opentelemetry.proto.collector.trace.v1.TraceService", HandlerType: (*any)(nil),
		Methods: []grpc.MethodDesc{{MethodName: "Export", Handler: c.export}},
	}, c)
	done := make(chan error, 1)
	go func() { done <- server.Serve(listener) }()
	t.Cleanup(func() {
		server.Stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return c
}

func (c *Collector) export(
	_ any, _ context.Context, decode func(any,
	) error, _ grpc.UnaryServerInterceptor) (any, error) {
	in := &collectorv1.ExportTraceServiceRequest{}
	if err := decode(in); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.messages = append(c.messages, in)
	return &collectorv1.ExportTraceServiceResponse{}, nil
}

// Messages returns the export requests received so far.
func (c *Collector) Messages() []*collectorv1.ExportTraceServiceRequest {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]*collectorv1.ExportTraceServiceRequest(nil), c.messages...)
}

// Traces returns the spans received so far, grouped by trace ID.
func (c *Collector) Traces() map[[16]byte][]*tracev1.Span {
	traces := make(map[[16]byte][]*tracev1.Span)
	for _, m := range c.Messages() {
		for _, of := range m.GetResourceSpans() {
			for _, in := range of.GetScopeSpans() {
				for _, s := range in.GetSpans() {
					id := [16]byte(s.GetTraceId())
					traces[id] = append(traces[id], s)
				}
			}
		}
	}
	return traces
}
