package client

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// Tracer holds the hooks that a Client invokes during calls. Install it with [Trace]. Any hook may
// be nil. Hooks run synchronously, so they must return quickly, and they must be safe for
// concurrent use.
type Tracer struct {
	// Begin is called at the start of a call. It must return ctx or a context derived from it. The
	// returned context is used for the call and passed to Attempt and End, so it can carry per-call
	// state.
	Begin func(ctx context.Context, c TracedCall) context.Context
	// Attempt is called when a node responds to a request or the Client stops waiting for it. A
	// call sends several requests if it is retried or hedged, or if it is a batch that spans
	// several nodes. Attempt may then be called concurrently, but never after End.
	Attempt func(ctx context.Context, a TracedAttempt)
	// End is called at the end of a call with the error returned to the caller, or nil on success.
	// For a batch, err is the error of the first failed item.
	End func(ctx context.Context, err error)
	// Parent returns the call's span as a W3C Trace Context traceparent header, or "" if the call
	// is not sampled. Nodes that export traces add their own spans to that trace.
	Parent func(ctx context.Context) string
}

// TracedCall is the description of a call that is passed to [Tracer.Begin]. An Update is traced as
// its underlying reads and writes, a BatchDelete or conditional BatchPut as one write per key, and
// a query or scan as one call per page.
type TracedCall struct {
	// Op is the name of the operation, such as "get" or "batch put", as in [Error.Op].
	Op string
	// Bucket is the bucket name. It is empty if the call does not target a single bucket.
	Bucket string
	// Items is the number of items in a batch, or 0 for other calls.
	Items int
}

// TracedAttempt describes a completed request to one node. A client-coordinated read is reported as
// a single request to the owner that returned the item.
type TracedAttempt struct {
	// Addr is the node's address, as "host:port".
	Addr string
	// Began is the time at which the request was sent.
	Began time.Time
	// Took is the duration of the request.
	Took time.Duration
	// Hedge is true if the request was sent because another node was slow.
	Hedge bool
	// Err is nil if the request succeeded. If another node responded first, Err has the code
	// Canceled.
	Err error
}

// Trace installs hooks that observe every call and every request to a node. Package
// [github.com/starling-db/starling/client/otelstarling] provides hooks that create OpenTelemetry
// spans.
func Trace(t Tracer) Option {
	return func(o *options) { o.tracer = t }
}

// traceparentHeader is the name of the W3C Trace Context header.
const traceparentHeader = "traceparent"

// traceparentInterceptor is an interceptor that adds the traceparent header to unary RPCs.
func (t *Tracer) traceparentInterceptor(
	ctx context.Context, method string, req, reply any, conn *grpc.ClientConn, invoke grpc.UnaryInvoker,
	opts ...grpc.CallOption,
) error {
	if parent := t.Parent(ctx); parent != "" {
		ctx = metadata.AppendToOutgoingContext(ctx, traceparentHeader, parent)
	}
	return invoke(ctx, method, req, reply, conn, opts...)
}
