package scenario

import (
	"context"
	"errors"
	"maps"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
	"go.opentelemetry.io/otel/trace/noop"
	grpccodes "google.golang.org/grpc/codes"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/otelstarling"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/memcluster"
)

// recordingProvider records spans in the order in which they start.
type recordingProvider struct {
	noop.TracerProvider
	schemaURL string

	mu    sync.Mutex
	spans []*span
}

func (p *recordingProvider) Tracer(_ string, opts ...trace.TracerOption) trace.Tracer {
	config := trace.NewTracerConfig(opts...)
	p.schemaURL = config.SchemaURL()
	return &tracer{provider: p}
}

type tracer struct {
	noop.Tracer
	provider *recordingProvider
}

func (t *tracer) Start(ctx context.Context, name string, opts ...trace.SpanStartOption) (context.Context, trace.Span) {
	config := trace.NewSpanStartConfig(opts...)
	s := &span{name: name, parent: trace.SpanFromContext(ctx), kind: config.SpanKind(), attributes: attributes{}}
	s.SetAttributes(config.Attributes()...)
	t.provider.mu.Lock()
	defer t.provider.mu.Unlock()
	t.provider.spans = append(t.provider.spans, s)
	return trace.ContextWithSpan(ctx, s), s
}

type attributes map[attribute.Key]any

func (a attributes) set(all []attribute.KeyValue) {
	for _, kv := range all {
		a[kv.Key] = kv.Value.AsInterface()
	}
}

type event struct {
	name       string
	at         time.Time
	attributes attributes
}

// span records its attributes, events and status. Tests read it only after the call has returned.
type span struct {
	noop.Span
	name   string
	parent trace.Span
	kind   trace.SpanKind

	mu         sync.Mutex
	attributes attributes
	events     []event
	code       codes.Code
	message    string
	endCalls   int
}

func (s *span) IsRecording() bool { return true }

func (s *span) SetAttributes(all ...attribute.KeyValue) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.attributes.set(all)
}

func (s *span) SetStatus(code codes.Code, message string) { s.code, s.message = code, message }
func (s *span) End(...trace.SpanEndOption)                { s.endCalls++ }

func (s *span) AddEvent(name string, opts ...trace.EventOption) {
	s.mu.Lock()
	defer s.mu.Unlock()
	config := trace.NewEventConfig(opts...)
	e := event{name, config.Timestamp(), attributes{}}
	e.attributes.set(config.Attributes())
	s.events = append(s.events, e)
}

// lastSpan returns the latest span, which must have ended.
func (p *recordingProvider) lastSpan(t *testing.T) *span {
	t.Helper()
	s := p.spans[len(p.spans)-1]
	if s.endCalls != 1 || s.kind != trace.SpanKindClient {
		t.Errorf("%s: ended %d times, kind %v", s.name, s.endCalls, s.kind)
	}
	return s
}

func openTracedClient(t *testing.T, nodes int, p *recordingProvider) (*client.Client, *memcluster.Cluster) {
	t.Helper()
	cluster := memcluster.Start(t, nodes)
	c, err := client.Open(t.Context(), cluster.Addrs(), client.DialWith(cluster.Dial),
		client.Trace(otelstarling.Tracer(p)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c, cluster
}

var tracedKey = client.NewKey("k", "")

func TestSpansOfCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &recordingProvider{}
		c, _ := openTracedClient(t, 1, p)
		if p.schemaURL != "https://opentelemetry.io/schemas/1.43.0" {
			t.Errorf("schema %q", p.schemaURL)
		}
		ctx, parent := (&tracer{provider: p}).Start(t.Context(), "the caller's")
		keys := []client.Key{tracedKey, client.NewKey("l", "")}
		for _, test := range []struct {
			call func() error
			name string
			want attributes
		}{
			{func() error { _, err := c.Put(ctx, "default", tracedKey, nil); return err }, "put default",
				attributes{"db.operation.name": "put", "db.collection.name": "default"}},
			{func() error { _, err := c.Get(ctx, "default", tracedKey); return err }, "get default",
				attributes{"db.operation.name": "get", "db.collection.name": "default"}},
			{func() error { return c.BatchGet(ctx, "default", keys)[1].Err }, "BATCH get default",
				attributes{"db.operation.name": "BATCH get", "db.collection.name": "default",
					"db.operation.batch.size": int64(2)}},
			{func() error { return c.BatchGet(ctx, "default", keys[:1])[0].Err }, "get default",
				attributes{"db.operation.name": "get", "db.collection.name": "default"}},
			{func() error { _, err := c.Status(ctx); return err }, "status", attributes{"db.operation.name": "status"}},
		} {
			if err := test.call(); err != nil {
				t.Fatal(err)
			}
			s := p.lastSpan(t)
			test.want["db.system.name"] = "starling"
			test.want["server.address"], test.want["server.port"] = "n1", int64(7400)
			if s.name != test.name || s.parent != parent || s.code != codes.Unset || len(s.events) != 0 {
				t.Errorf("%s: %+v", test.name, s)
			}
			if !maps.Equal(s.attributes, test.want) {
				t.Errorf("%s: %v, want %v", test.name, s.attributes, test.want)
			}
		}
	})
}

func TestSpansOfFailures(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &recordingProvider{}
		c, cluster := openTracedClient(t, 3, p)
		owners := cluster.Owners(t, tracedKey.Partition)
		owners[0].Intercept(func(context.Context, string, any) error {
			return memcluster.ServerError(grpccodes.Unavailable, pb.Reason_REASON_NOT_READY, "stopping")
		})
		began := time.Now()
		if _, err := c.Put(t.Context(), "default", tracedKey, nil); err != nil {
			t.Fatal(err)
		}
		s := p.lastSpan(t)
		if s.code != codes.Unset || s.attributes["server.address"] != owners[1].Name || len(s.events) != 1 {
			t.Fatalf("%+v", s)
		}
		want := attributes{"server.address": owners[0].Name, "server.port": int64(7400), "error.type": "NOT_READY"}
		if e := s.events[0]; e.name != "attempt" || !e.at.Equal(began) || !maps.Equal(e.attributes, want) {
			t.Errorf("%+v, want %v", e, want)
		}

		cluster.Intercept(func(context.Context, string, any) error {
			return memcluster.ServerError(grpccodes.InvalidArgument, pb.Reason_REASON_VALUE_TOO_LARGE, "too large")
		})
		_, err := c.Put(t.Context(), "default", tracedKey, nil)
		e, ok := errors.AsType[*client.Error](err)
		if !ok {
			t.Fatal(err)
		}
		s = p.lastSpan(t)
		if s.code != codes.Error || s.message != err.Error() || s.attributes["error.type"] != "VALUE_TOO_LARGE" ||
			s.attributes["db.response.status_code"] != "VALUE_TOO_LARGE" ||
			s.attributes["server.address"] != e.Addr[:2] {
			t.Errorf("%+v", s)
		}

		cluster.Intercept(func(ctx context.Context, _ string, _ any) error { <-ctx.Done(); return ctx.Err() })
		if _, err = c.Get(t.Context(), "default", tracedKey, client.Timeout(time.Second)); err == nil {
			t.Fatal("Get succeeded although every node hangs")
		}
		if s = p.lastSpan(t); s.attributes["error.type"] != "DeadlineExceeded" ||
			s.attributes["db.response.status_code"] != nil {
			t.Errorf("%+v", s)
		}
	})
}

// The server.port attribute is set only for a numeric port, and errors from outside the client
// package also get an error.type.
func TestAttributes(t *testing.T) {
	p := &recordingProvider{}
	hooks := otelstarling.Tracer(p)
	for _, test := range []struct {
		addr string
		want attributes
	}{
		{"10.0.0.1:7400", attributes{"server.address": "10.0.0.1", "server.port": int64(7400)}},
		{"[::1]:7400", attributes{"server.address": "::1", "server.port": int64(7400)}},
		{"node", attributes{"server.address": "node"}},
	} {
		ctx := hooks.Begin(t.Context(), client.TracedCall{Op: "get", Bucket: "b"})
		hooks.Attempt(ctx, client.TracedAttempt{Addr: test.addr, Err: errors.New("another")})
		hooks.End(ctx, errors.New("another"))
		s := p.lastSpan(t)
		test.want["error.type"] = "_OTHER"
		if !maps.Equal(s.events[0].attributes, test.want) || s.attributes["error.type"] != "_OTHER" {
			t.Errorf("%s: %+v", test.addr, s)
		}
	}
}

// The hooks are safe to call when the span is not recording.
func TestNonRecordingSpans(t *testing.T) {
	hooks := otelstarling.Tracer(noop.NewTracerProvider())
	ctx := hooks.Begin(t.Context(), client.TracedCall{Op: "get", Bucket: "b"})
	hooks.Attempt(ctx, client.TracedAttempt{Addr: "a:1"})
	hooks.End(ctx, errors.New("another"))
}
