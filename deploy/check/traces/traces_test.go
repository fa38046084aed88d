package traces

import (
	"bytes"
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	tracev1 "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/otelstarling"
	"github.com/starling-db/starling/internal/tools/spawn"
)

// fakeCollector is a collector that keeps spans.
type fakeCollector struct {
	collector.UnimplementedTraceServiceServer
	mu    sync.Mutex
	spans []*tracev1.Span
}

func (r *fakeCollector) Export(
	_ context.Context, in *collector.ExportTraceServiceRequest,
) (*collector.ExportTraceServiceResponse, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, resource := range in.GetResourceSpans() {
		for _, scope := range resource.GetScopeSpans() {
			r.spans = append(r.spans, scope.GetSpans()...)
		}
	}
	return &collector.ExportTraceServiceResponse{}, nil
}

// spanNames returns the span names in caller's trace, and whether any of the spans is a child of caller.
func (r *fakeCollector) spanNames(caller trace.SpanContext) (names []string, hasChild bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	id, span := caller.TraceID(), caller.SpanID()
	for _, s := range r.spans {
		if bytes.Equal(s.GetTraceId(), id[:]) {
			names = append(names, s.GetName())
			hasChild = hasChild || bytes.Equal(s.GetParentSpanId(), span[:])
		}
	}
	return names, hasChild
}

func TestSpansReachCollector(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	got, server := &fakeCollector{}, grpc.NewServer()
	collector.RegisterTraceServiceServer(server, got)
	go func() { _ = server.Serve(listener) }()
	defer server.Stop()
	c := startTracedCluster(t, "--trace-endpoint", listener.Addr().String(), "--trace-sample", "0")

	large := bytes.Repeat([]byte("v"), 1<<20) // large enough to use a unary RPC instead of a session
	calls := map[string]func(context.Context) error{
		"put default": func(ctx context.Context) error {
			_, err := c.Put(ctx, "default", client.NewKey("key", ""), []byte("v"))
			return err
		},
		"delete default": func(ctx context.Context) error {
			_, err := c.Delete(ctx, "default", client.NewKey("other", ""))
			return err
		},
		"get default": func(ctx context.Context) error { _, err := c.Get(ctx, "default", client.NewKey("key", "")); return err },
		"put default, large": func(ctx context.Context) error {
			_, err := c.Put(ctx, "default", client.NewKey("large", ""), large)
			return err
		},
	}
	for name, call := range calls {
		traced, unsampled := callerSpanContext(name, trace.FlagsSampled), callerSpanContext("not "+name, 0)
		for _, from := range []trace.SpanContext{unsampled, traced} {
			if err := call(trace.ContextWithSpanContext(t.Context(), from)); err != nil {
				t.Fatal(err)
			}
		}
		want, _, _ := strings.Cut(name, ",")
		for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
			names, hasChild := got.spanNames(traced)
			replicas := slices.ContainsFunc(names, func(n string) bool { return strings.HasPrefix(n, "write n") })
			if hasChild && slices.Contains(names, want) && (replicas || strings.HasPrefix(name, "get")) {
				break
			}
			if time.Since(began) > 30*time.Second {
				t.Fatalf("%s: the trace has %q, child of the caller: %v", name, names, hasChild)
			}
		}
		if names, _ := got.spanNames(unsampled); len(names) > 0 {
			t.Errorf("%s: a caller that is not sampled has %q", name, names)
		}
	}

	server.Stop() // a collector outage must not affect requests
	for i := range 500 {
		ctx, cancel := context.WithTimeout(
			trace.ContextWithSpanContext(t.Context(), callerSpanContext("later", trace.FlagsSampled)), 5*time.Second)
		if _, err := c.Set(ctx, "default", client.NewKey("key", ""), []byte("v")); err != nil {
			t.Fatalf("set %d without a collector: %v", i, err)
		}
		cancel()
	}
}

// callerSpanContext returns the span context of a calling application, with a trace ID derived from name.
func callerSpanContext(name string, flags trace.TraceFlags) trace.SpanContext {
	var id trace.TraceID
	copy(id[:], name+"                ")
	return trace.NewSpanContext(trace.SpanContextConfig{TraceID: id, SpanID: trace.SpanID{1, 2, 3, 4, 5, 6, 7, 8}, TraceFlags: flags})
}

// startTracedCluster runs three nodes, and returns a client whose calls are traced.
func startTracedCluster(t *testing.T, args ...string) *client.Client {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "starling")
	build := exec.Command("go", "build", "-o", binary, "./cmd/starling")
	build.Dir = "../../.."
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	cluster, err := spawn.NewCluster(spawn.Options{Nodes: 3, Name: "traces", Binary: binary, Dir: t.TempDir(), Args: args})
	if err != nil {
		t.Fatal(err)
	}
	var addrs []string
	for _, s := range cluster.Servers {
		if err := s.Start(); err != nil {
			t.Fatal(err)
		}
		addrs = append(addrs, s.Client)
	}
	t.Cleanup(func() {
		if err := spawn.StopAll(cluster.Servers, time.Minute); err != nil {
			t.Error(err)
		}
	})
	if out, err := exec.Command(binary, "health", "--http-addr", cluster.Servers[0].HTTP, "--wait", "1m").CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	c, err := client.Open(t.Context(), addrs, client.Trace(otelstarling.Tracer(noop.NewTracerProvider())))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return c
}
