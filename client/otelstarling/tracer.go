package otelstarling

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	semconv "go.opentelemetry.io/otel/semconv/v1.43.0"
	"go.opentelemetry.io/otel/trace"

	"github.com/starling-db/starling/client"
)

// instrumentationScope is the instrumentation scope name of this package's spans.
const instrumentationScope = "github.com/starling-db/starling/client/otelstarling"

// Tracer returns hooks for [client.Trace] that create a span for each call, using the given
// provider. To use the global provider, pass the result of otel.GetTracerProvider.
func Tracer(provider trace.TracerProvider) client.Tracer {
	tracer := provider.Tracer(instrumentationScope, trace.WithSchemaURL(semconv.SchemaURL))
	return client.Tracer{
		Begin: func(ctx context.Context, c client.TracedCall) context.Context {
			name, attributes := describeSpan(c)
			ctx, _ = tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindClient),
				trace.WithAttributes(attributes...))
			return ctx
		},
		Attempt: recordAttempt,
		End:     endSpan,
		Parent:  traceparent,
	}
}

// traceparent returns the traceparent header for the call's span, or "" if it is not sampled.
func traceparent(ctx context.Context) string {
	if !trace.SpanContextFromContext(ctx).IsSampled() {
		return ""
	}
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	return carrier.Get("traceparent")
}

// describeSpan returns the name and initial attributes of a call's span.
func describeSpan(c client.TracedCall) (name string, attributes []attribute.KeyValue) {
	operation := c.Op
	attributes = append(make([]attribute.KeyValue, 0, 4), semconv.DBSystemNameKey.String("starling"))
	if single, batch := strings.CutPrefix(c.Op, "batch "); batch {
		operation = single // the conventions treat a one-item batch as a single operation
		if c.Items != 1 {
			operation = "BATCH " + single
			attributes = append(attributes, semconv.DBOperationBatchSize(c.Items))
		}
	}
	attributes = append(attributes, semconv.DBOperationName(operation))
	if c.Bucket == "" {
		return operation, attributes
	}
	return operation + " " + c.Bucket, append(attributes, semconv.DBCollectionName(c.Bucket))
}

// recordAttempt records the responding node on the span, or adds an event for a failed request.
func recordAttempt(ctx context.Context, a client.TracedAttempt) {
	span := trace.SpanFromContext(ctx)
	if !span.IsRecording() {
		return
	}
	if a.Err == nil {
		span.SetAttributes(serverAttributes(a.Addr)...)
		return
	}
	span.AddEvent("attempt", trace.WithTimestamp(a.Began),
		trace.WithAttributes(append(serverAttributes(a.Addr), errorType(a.Err))...))
}

func endSpan(ctx context.Context, err error) {
	span := trace.SpanFromContext(ctx)
	defer span.End()
	if err == nil || !span.IsRecording() {
		return
	}
	span.SetStatus(codes.Error, err.Error())
	span.SetAttributes(errorType(err))
	e, ok := errors.AsType[*client.Error](err)
	if !ok {
		return
	}
	if e.Addr != "" {
		span.SetAttributes(serverAttributes(e.Addr)...)
	}
	if e.Reason != "" {
		span.SetAttributes(semconv.DBResponseStatusCode(e.Reason))
	}
}

// serverAttributes returns the attributes for a node's address.
func serverAttributes(addr string) []attribute.KeyValue {
	host, text, err := net.SplitHostPort(addr)
	if err != nil {
		return []attribute.KeyValue{semconv.ServerAddress(addr)}
	}
	attributes := append(make([]attribute.KeyValue, 0, 3), semconv.ServerAddress(host))
	if port, err := strconv.Atoi(text); err == nil {
		attributes = append(attributes, semconv.ServerPort(port))
	}
	return attributes
}

// errorType returns the low-cardinality error.type attribute for err.
func errorType(err error) attribute.KeyValue {
	e, ok := errors.AsType[*client.Error](err)
	switch {
	case !ok:
		return semconv.ErrorTypeOther
	case e.Reason != "":
		return semconv.ErrorTypeKey.String(e.Reason)
	}
	return semconv.ErrorTypeKey.String(e.Code.String())
}
