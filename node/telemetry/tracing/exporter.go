// Package tracing exports request traces to an OpenTelemetry collector over OTLP, and is the only
// server package that depends on that protocol. Spans are built after a request completes, from
// timings that the node records anyway, so the package needs the OTLP messages but not the SDK.
package tracing

import (
	"context"
	"crypto/tls"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	collector "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	tracev1 "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"golang.org/x/time/rate"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxParentSampledPerSecond limits the rate of requests that are traced because the client's
	// traceparent header has the sampled flag.
	maxParentSampledPerSecond = 100
	// queueSize limits the requests waiting for export, and maxBatchSize the requests per message.
	queueSize    = 512
	maxBatchSize = 128
	// batchDelay is how long a batch waits to fill. sendTimeout limits one export call.
	batchDelay  = time.Second
	sendTimeout = 5 * time.Second
	// drainTimeout limits the export of queued requests at shutdown.
	drainTimeout = time.Second
	// warnInterval is the minimum interval between warnings about failed exports.
	warnInterval = time.Minute
	// exportMethod is the collector's gRPC method.
	exportMethod = "/opentelemetry.proto.collector.trace.v1.TraceService/Export"
)

// Options configure an Exporter.
type Options struct {
	// Addr is the collector's host:port. TLS enables TLS for the connection.
	Addr string
	TLS  bool
	// SampleRatio is the fraction, from 0 to 1, of requests without a trace context that are
	// traced.
	SampleRatio            float64
	Cluster, Node, Version string // cluster name, node name and Starling release, attached to all traces
	Log                    *slog.Logger
}

// Exporter sends traces asynchronously. It never blocks requests: traces that the collector does
// not accept in time are dropped and counted.
type Exporter struct {
	Options
	conn                 *grpc.ClientConn
	parentSampledLimiter *rate.Limiter // enforces maxParentSampledPerSecond
	queue                chan tracedRequest
	warnLimiter          rate.Sometimes
	sent, dropped        atomic.Uint64 // numbers of requests (not spans) that were exported and dropped
}

// tracedRequest is a completed request that awaits export.
type tracedRequest struct {
	*pb.SlowRequest                   // the request's timings; also used for requests that were not slow
	parent          trace.SpanContext // the caller's span; zero without a valid traceparent header
	endTime         time.Time
}

// New returns an Exporter that connects on first use. Call Run to export, and Close after Run
// returns.
func New(o Options) (*Exporter, error) {
	creds := insecure.NewCredentials()
	if o.TLS {
		creds = credentials.NewTLS(&tls.Config{MinVersion: tls.VersionTLS12})
	}
	conn, err := grpc.NewClient("passthrough:///"+o.Addr, grpc.WithTransportCredentials(creds),
		grpc.WithDisableServiceConfig())
	return &Exporter{
		Options: o, conn: conn, queue: make(chan tracedRequest, queueSize),
		parentSampledLimiter: rate.NewLimiter(maxParentSampledPerSecond, maxParentSampledPerSecond),
		warnLimiter:          rate.Sometimes{Interval: warnInterval},
	}, err
}

// Close closes the connection to the collector.
func (e *Exporter) Close() error { return e.conn.Close() }

// ShouldSample reports whether to trace a request. If header is a valid traceparent, the caller's
// sampling decision applies, subject to a rate limit.
func (e *Exporter) ShouldSample(header string) bool {
	if p := parseTraceparent(header); p.IsValid() {
		return p.IsSampled() && e.parentSampledLimiter.Allow()
	}
	return rand.Float64() < e.SampleRatio
}

// Add queues a sampled request for export, or drops it if the queue is full.
func (e *Exporter) Add(r *pb.SlowRequest, header string, ended time.Time) {
	select {
	case e.queue <- tracedRequest{r, parseTraceparent(header), ended}:
	default:
		e.dropped.Add(1)
	}
}

// parseTraceparent returns the caller's span, or the zero value if header is not a valid traceparent.
func parseTraceparent(header string) trace.SpanContext {
	if header == "" {
		return trace.SpanContext{} // most requests have no header, and must not allocate a carrier
	}
	carrier := propagation.MapCarrier{"traceparent": header}
	return trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), carrier))
}

// Counts returns the numbers of exported and dropped requests.
func (e *Exporter) Counts() (sent, dropped uint64) { return e.sent.Load(), e.dropped.Load() }

// Run exports queued requests until ctx is done, and then drains the queue for up to drainTimeout.
func (e *Exporter) Run(ctx context.Context) {
	sendCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(drainTimeout, cancel) })()
	for ctx.Err() == nil || len(e.queue) > 0 {
		select {
		case first := <-e.queue:
			e.send(sendCtx, e.collectBatch(ctx, first))
		case <-ctx.Done():
		}
	}
}

// collectBatch returns a batch that starts with the given request. It adds queued requests until
// the batch is full, batchDelay passes or ctx is done.
func (e *Exporter) collectBatch(ctx context.Context, first tracedRequest) (batch []tracedRequest) {
	batch = append(batch, first)
	timer := time.NewTimer(batchDelay)
	defer timer.Stop()
	for len(batch) < maxBatchSize {
		select {
		case next := <-e.queue:
			batch = append(batch, next)
			continue
		default:
		}
		select {
		case next := <-e.queue:
			batch = append(batch, next)
		case <-timer.C:
			return batch
		case <-ctx.Done():
			return batch
		}
	}
	return batch
}

func (e *Exporter) send(ctx context.Context, batch []tracedRequest) {
	ctx, cancel := context.WithTimeout(ctx, sendTimeout)
	defer cancel()
	var spans []*tracev1.Span
	for _, r := range batch {
		spans = append(spans, buildSpans(r, rand.Uint64)...)
	}
	message := &collector.ExportTraceServiceRequest{ResourceSpans: []*tracev1.ResourceSpans{{
		Resource:   e.resource(),
		ScopeSpans: []*tracev1.ScopeSpans{{Scope: instrumentationScope(e.Version), Spans: spans}},
	}}}
	if err := e.conn.Invoke(ctx, exportMethod, message, &collector.ExportTraceServiceResponse{}); err != nil {
		e.dropped.Add(uint64(len(batch)))
		e.warnLimiter.Do(func() {
			e.Log.Warn("failed to export traces to the collector; dropping them (check --trace-endpoint)",
				"endpoint", e.Addr, "error", err)
		})
		return
	}
	e.sent.Add(uint64(len(batch)))
}
