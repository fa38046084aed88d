package tracing

import (
	"context"
	"encoding/hex"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/trace"
	"go.uber.org/goleak"

	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/test/fake/collector"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const sampledTraceparent = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"

func TestParseTraceparent(t *testing.T) {
	for header, want := range map[string]struct{ valid, sampled bool }{
		sampledTraceparent:                                       {true, true},
		strings.TrimSuffix(sampledTraceparent, "1"):              {},
		strings.TrimSuffix(sampledTraceparent, "01") + "00":      {true, false},
		sampledTraceparent + "-more":                             {},
		"cc" + sampledTraceparent[2:] + "-more":                  {true, true},
		"ff" + sampledTraceparent[2:]:                            {},
		strings.ToUpper(sampledTraceparent):                      {},
		"00-" + strings.Repeat("0", 32) + "-b7ad6b7169203331-01": {},
		"": {}, "nothing": {}, strings.Repeat("-", 1000): {},
	} {
		if p := parseTraceparent(header); p.IsValid() != want.valid || p.IsSampled() != want.sampled {
			t.Errorf("%q: %v, %v", header, p.IsValid(), p.IsSampled())
		}
	}
}

// slowPut returns the trace of a put with one replica response still pending.
func slowPut() *pb.SlowRequest {
	return &pb.SlowRequest{
		Op: "put", Bucket: "carts", Token: 255, DurationUs: 900, Outcome: "ok", CoordinatedUs: 100,
		Explain: &pb.Explain{Coordinator: "n1", DurationUs: 700, Replicas: []*pb.ReplicaTrace{
			{Node: "n1", Action: "write", AskedUs: 10, AnsweredUs: 300, Outcome: "ok"},
			{Node: "n2", Action: "write", AskedUs: 10, AnsweredUs: 600, Outcome: "unreachable"},
			{Node: "n3", Action: "write", AskedUs: 10, Outcome: "pending"},
		}},
	}
}

func TestBuildSpans(t *testing.T) {
	p := parseTraceparent(sampledTraceparent)
	caller := p.SpanID()
	ended, next := time.Unix(1000, 0), uint64(0)
	id := func() uint64 { next += 2; return next }
	for _, from := range []trace.SpanContext{p, {}} {
		spans := buildSpans(tracedRequest{slowPut(), from, ended}, id)
		var names []string
		ids := map[string]string{"": "caller", string(caller[:]): "caller"}
		for _, s := range spans {
			ids[string(s.SpanId)] = s.Name
			from, to := time.Unix(0, int64(s.StartTimeUnixNano)).Sub(ended).Microseconds()+900, time.Unix(0, int64(s.EndTimeUnixNano)).Sub(ended).Microseconds()+900
			names = append(names, strings.Join([]string{ids[string(s.ParentSpanId)], s.Name, time.Duration(from * 1000).String(), time.Duration(to * 1000).String(), s.GetStatus().GetMessage()}, ","))
			if string(s.TraceId) != string(spans[0].TraceId) || len(s.TraceId) != 16 || len(s.SpanId) != 8 {
				t.Errorf("span %s has a wrong trace ID or span ID", s.Name)
			}
		}
		if got, want := strings.Join(names, "\n"), `caller,put carts,0s,900µs,
put carts,coordinate,100µs,800µs,
coordinate,write n1,110µs,400µs,
coordinate,write n2,110µs,700µs,unreachable
coordinate,write n3,110µs,800µs,`; got != want {
			t.Errorf("%s\nwant\n%s", got, want)
		}
		if traceID := hex.EncodeToString(spans[0].TraceId); (traceID == sampledTraceparent[3:35]) != from.IsSampled() ||
			len(spans[0].ParentSpanId) > 0 != from.IsSampled() {
			t.Errorf("unexpected trace ID %s or parent span (parent sampled: %v)", traceID, from.IsSampled())
		}
	}
}

func TestShouldSample(t *testing.T) {
	never, always := newExporter(t, "127.0.0.1:1", 0), newExporter(t, "127.0.0.1:1", 1)
	sampled := 0
	for range 10 * maxParentSampledPerSecond {
		if never.ShouldSample(sampledTraceparent) {
			sampled++
		}
		if never.ShouldSample("") || !always.ShouldSample("") || !always.ShouldSample("nothing") ||
			always.ShouldSample(strings.TrimSuffix(sampledTraceparent, "1")+"0") {
			t.Fatal("the wrong requests are traced")
		}
	}
	if sampled < maxParentSampledPerSecond || sampled > 2*maxParentSampledPerSecond {
		t.Errorf("sampled %d requests with a sampled parent, want about the per-second limit", sampled)
	}
	if n := testing.AllocsPerRun(100, func() { never.ShouldSample("") }); n > 0 {
		t.Errorf("a request without a traceparent caused %v allocations", n)
	}
}

func newExporter(t *testing.T, addr string, sample float64) *Exporter {
	t.Helper()
	e, err := New(Options{Addr: addr, SampleRatio: sample, Cluster: "shop", Node: "n1", Version: "1",
		Log: slog.New(slog.NewTextHandler(io.Discard, nil))})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = e.Close() })
	return e
}

// TestExport exports traces to a test collector over gRPC.
func TestExport(t *testing.T) {
	server := collector.Start(t)
	e := newExporter(t, server.Addr, 0)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); e.Run(ctx) }()
	for range 3 {
		e.Add(slowPut(), sampledTraceparent, time.Now())
	}
	for began := time.Now(); len(server.Messages()) == 0 &&
		time.Since(began) < time.Minute; time.Sleep(time.Millisecond) {
	}
	e.Add(slowPut(), "", time.Now()) // queued traces are flushed on shutdown
	cancel()
	<-done
	attrs := server.Messages()[0].GetResourceSpans()[0].GetResource().GetAttributes()
	if traces := server.Traces(); len(traces) != 2 || attrs[0].GetValue().GetStringValue() != "starling" ||
		attrs[2].GetValue().GetStringValue() != "n1" {
		t.Errorf("%d traces of %v", len(traces), attrs)
	}
	if sent, dropped := e.Counts(); sent != 4 || dropped != 0 {
		t.Errorf("%d sent, %d dropped", sent, dropped)
	}
}

// TestCollectorUnreachable checks that an unreachable collector blocks neither Add nor shutdown.
func TestCollectorUnreachable(t *testing.T) {
	silent, err := net.Listen("tcp", "127.0.0.1:0") // accepts connections but never responds
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = silent.Close() }()
	closed, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	_ = closed.Close()
	for _, addr := range []string{silent.Addr().String(), closed.Addr().String()} {
		e := newExporter(t, addr, 0)
		ctx, cancel := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { defer close(done); e.Run(ctx) }()
		began := time.Now()
		const many = 3 * queueSize
		for range many {
			e.Add(slowPut(), sampledTraceparent, time.Now())
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("%d traces took %v", many, took)
		}
		cancel()
		select {
		case <-done:
		case <-time.After(drainTimeout + sendTimeout/2):
			t.Error("the exporter did not stop")
		}
		if sent, dropped := e.Counts(); sent != 0 || dropped != many {
			t.Errorf("%s: %d sent, %d dropped", addr, sent, dropped)
		}
	}
}
