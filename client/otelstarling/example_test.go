package otelstarling_test

import (
	"context"

	"go.opentelemetry.io/otel/trace/noop"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/client/otelstarling"
)

func ExampleTracer() {
	// A real program would use otel.GetTracerProvider().
	provider := noop.NewTracerProvider()
	_ = func(ctx context.Context, addrs []string) (*client.Client, error) {
		return client.Open(ctx, addrs, client.Trace(otelstarling.Tracer(provider)))
	}
}
