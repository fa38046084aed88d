package admission

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/internal/base/heap"
	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/internal/transport/frames"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// A large value exists in several copies while it is read or written, so a few requests could
// exhaust the node's memory. A request that carries or reads more than LargeMessageBytes bytes
// therefore waits for a quota from --max-in-flight-bytes. For a read, the replicas report the
// item's size first, and send the item only after the quota is reserved. A write waits after it is
// received and before it is decoded.

const (
	// LargeMessageBytes is the message size above which a request needs a memory quota. Smaller
	// messages are bounded by the limit on the number of requests.
	LargeMessageBytes = 1 << 20
	// memoryAmplification is the number of in-memory copies of a large value: the wire message, the
	// decoded message, the storage record and the encoding for other replicas.
	memoryAmplification = 4
	// receiveAmplification is the ratio of an undecoded request's memory use to its size. Receive
	// buffers may be half empty.
	receiveAmplification = 2
	// SlowReaderTimeout is how long a page of a streaming response keeps its memory quota while it
	// is being sent. The limit prevents a deadlock: a client may leave a page of scan A unread
	// until it gets a page of scan B, while B waits for the memory that A's page holds.
	SlowReaderTimeout = time.Second
)

// Call is the context of a client request, and holds its admission state. The contexts of the
// request's replica messages derive from it.
type Call struct {
	context.Context
	// MemoryQuota is the memory reserved for the request's large messages.
	MemoryQuota inflight.Reservation
	// DeadlineOverride, if nonzero, is the time that the Deadline method returns. A Call has no
	// timer, so it is not canceled at that time. The child context that Gate.Enter creates enforces
	// the deadline.
	DeadlineOverride time.Time
	// ReceivedAt, if nonzero, is when the node read the request, and latency is measured from then.
	// It is set for client-coordinated reads, which execute so quickly that only their queueing
	// time indicates the node's load.
	ReceivedAt time.Time
	// limiterPermit is the request's permit from the adaptive concurrency limiter. It is released
	// early if the request turns out to be large, because the limiter measures how long permits are
	// held, and would mistake a wait for memory for overload.
	limiterPermit *adaptive.Permit
	// hasWaited is set once the request has asked to wait for a memory quota, or its success has been
	// withheld. Its latency is then not reported to Options.Traffic, which takes it for the node's load.
	hasWaited atomic.Bool
	// RejectLargeReads makes a read of a large item fail instead of waiting for memory. It is set
	// for reads on a KV.Session stream, where a large reply would delay the other calls that share
	// the stream.
	RejectLargeReads bool
	// OnSession is set for the calls on a KV.Session stream.
	OnSession bool
	// Forwarded is set if the request came from another node instead of a client. That node has
	// already reserved memory for the client's request, so Gate.ReserveMemory skips this call.
	Forwarded bool
	// Traceparent is the request's W3C traceparent header, if any.
	Traceparent           string
	user                  string        // the authenticated caller, if known
	isUnary               bool          // the call has a goroutine of its own, and so can wait
	messageBytes          int           // the encoded size of a unary request
	traced                bool          // the request was sampled for tracing
	admissionDecided      bool          // Gate.Enter has admitted or rejected the request
	memoryWaitBeforeAdmit time.Duration // time spent waiting for memory before admission
	readBytes             atomic.Int64  // see RecordRead
	prepaidBytes          int           // charged to a paced allowance at admission

	reportMu      sync.Mutex
	report        *pb.SlowRequest // timings for the slow-request log or a trace; created on first use
	explainSetAt  time.Time       // when report.Explain, the coordinator's trace, was last set
	reportEmitted bool            // the report was emitted; later updates are ignored
}

// clientCallKey is the context key for the request's *Call.
type clientCallKey struct{}

// Value implements context.Context. It returns c for clientCallKey.
func (c *Call) Value(key any) any {
	if key == (clientCallKey{}) {
		return c
	}
	// A call that only holds the memory for part of a request leaves the counting to that request.
	if key == (readCounterKey{}) && (c.admissionDecided || c.Forwarded) {
		return &c.readBytes
	}
	return c.Context.Value(key)
}

// Deadline implements context.Context. It returns DeadlineOverride if set, and otherwise the
// parent's deadline.
func (c *Call) Deadline() (time.Time, bool) {
	if c.DeadlineOverride.IsZero() {
		return c.Context.Deadline()
	}
	return c.DeadlineOverride, true
}

// timeLeft returns the time until the call's deadline, or fallback if it has none.
func (c *Call) timeLeft(fallback time.Duration) time.Duration {
	if deadline, ok := c.Deadline(); ok {
		return time.Until(deadline)
	}
	return fallback
}

// WrapReply returns the message to pass to gRPC for reply, and arranges to release the call's
// memory quota. For a small reply, the quota is released immediately. For a large reply, it is
// released once the reply has been sent, or after maxHold if the client is slow or gone.
func (c *Call) WrapReply(reply proto.Message, maxHold time.Duration) any {
	if proto.Size(reply) <= LargeMessageBytes {
		c.MemoryQuota.Release()
		return reply
	}
	c.MemoryQuota.Freeze()
	timer := time.AfterFunc(maxHold, c.MemoryQuota.Release)
	return &frames.TrackedMessage{Message: reply, OnRelease: func() {
		timer.Stop()
		c.MemoryQuota.Release()
	}}
}

// ClientCallFromContext returns the client request that ctx belongs to. It returns nil if there is
// none or if another node forwarded the request.
func ClientCallFromContext(ctx context.Context) *Call {
	c := callFromContext(ctx)
	if c == nil || c.Forwarded {
		return nil
	}
	return c
}

// callFromContext returns the Call in ctx, whether it came from a client or another node, or nil.
func callFromContext(ctx context.Context) *Call {
	c, _ := ctx.Value(clientCallKey{}).(*Call)
	return c
}

// ReserveMemory blocks until the client request in ctx has a quota for a message of size bytes. It
// waits for at most half of the remaining time, so that the client still receives the error. It
// does nothing if ctx does not belong to a client request.
func (g *Gate) ReserveMemory(ctx context.Context, size int) error {
	c := ClientCallFromContext(ctx)
	switch {
	case c == nil:
		return nil
	case c.RejectLargeReads || ctx.Value(rejectLargeReadsKey{}) != nil:
		return TooLargeForSessionError(size)
	}
	BeginWait(ctx)
	return g.waitForQuota(ctx, c, &c.MemoryQuota, g.opts.MemoryPool, quotaBytes(size))
}

// rejectLargeReadsKey is the context key that WithoutLargeReads sets.
type rejectLargeReadsKey struct{}

// WithoutLargeReads returns a context in which reading a large item fails instead of waiting for
// memory, as with Call.RejectLargeReads. A request's quota covers one large item, so a request that
// reads many items concurrently uses this context and then reads the large ones in sequence.
func WithoutLargeReads(ctx context.Context) context.Context {
	return context.WithValue(ctx, rejectLargeReadsKey{}, true)
}

// ReserveForwardedWrite reserves a memory quota for a write that another node forwarded, blocking if
// necessary. The quota covers the new value or the stored item, whichever is larger. Small writes
// need no quota. The caller must release call.MemoryQuota.
//
// Forwarded writes have their own memory pool. A client request keeps its quota while it is
// forwarded, so with a shared pool, two full nodes that forward to each other would deadlock.
func (g *Gate) ReserveForwardedWrite(ctx context.Context, call *Call, valueBytes, storedBytes int) error {
	size := max(valueBytes, storedBytes)
	if !g.HasMemoryLimit() || size <= LargeMessageBytes {
		return nil
	}
	release, err := g.beginForwardedWait(ctx, valueBytes)
	if err != nil {
		return err
	}
	defer release()
	return g.waitForQuota(ctx, call, &call.MemoryQuota, g.forwardedWritePool, quotaBytes(size))
}

// beginForwardedWait counts a forwarded value among those that wait for a memory quota, or rejects it.
func (g *Gate) beginForwardedWait(ctx context.Context, valueBytes int) (endWait func(), err error) {
	limiter, maxBytes := g.forwardedWaitLimiter, maxWaitingForwardedBytes(g.opts)
	if HasPriority(ctx) {
		limiter, maxBytes = g.priority.forwardedWaits, maxWaitingPriorityBytes(g.opts)
	}
	endWait, err = limiter.TryAcquire(min(int64(valueBytes), maxBytes))
	if err != nil {
		return nil, g.RejectOverloaded(err)
	}
	return endWait, nil
}

// maxWaitingForwardedBytes returns how many bytes of values all forwarded writes together may hold
// while they wait for a memory quota. Those bytes count against Memory.PeerRequests, the memory for
// all requests from other nodes. Waiting writes get only half of that memory, so that this node can
// still accept replica writes from coordinators.
func maxWaitingForwardedBytes(o Options) int64 { return int64(o.Memory.PeerRequests) / 2 }

// ReservePeerRead blocks until the node has memory to read a large item of size bytes for another
// node. The memory stays reserved until ctx ends.
func (g *Gate) ReservePeerRead(ctx context.Context, size int) error {
	call := &Call{Context: ctx, Forwarded: true}
	context.AfterFunc(ctx, call.MemoryQuota.Release)
	return g.waitForQuota(ctx, call, &call.MemoryQuota, g.peerReadPool, int64(size))
}

// HasMemoryLimit reports whether the node runs under a memory limit.
func (g *Gate) HasMemoryLimit() bool { return g.opts.Memory.Limit > 0 }

// tryAcquireInFlight counts a request against the limits on in-flight requests and bytes. size is the total
// size of the request's values. If a limit is reached, it fails without waiting.
func (g *Gate) tryAcquireInFlight(size int) (release func(), err error) {
	release, err = g.inFlightLimiter.TryAcquire(int64(size))
	if err != nil || !g.HasMemoryLimit() || size == 0 || size > LargeMessageBytes {
		return release, err
	}
	releaseSmall, err := g.smallRequestLimiter.TryAcquire(int64(size))
	if err != nil {
		release()
		return nil, err
	}
	releaseAll := release
	return func() { releaseSmall(); releaseAll() }, nil
}

// TryReserveMemory is the non-blocking form of ReserveMemory. It reports whether it succeeded.
func (g *Gate) TryReserveMemory(ctx context.Context, size int) bool {
	c := ClientCallFromContext(ctx)
	return c == nil || c.MemoryQuota.TryGrow(g.opts.MemoryPool, quotaBytes(size))
}

// quotaBytes returns the memory to reserve for a message of size bytes and its in-memory copies. It
// rounds size up to the next MiB, because the replicas of an item may differ slightly in size.
func quotaBytes(size int) int64 {
	return memoryAmplification * int64(size/LargeMessageBytes+1) * LargeMessageBytes
}

// waitForQuota grows quota to the given number of bytes, taking memory from pool. It waits for at
// most half of the request's remaining time.
func (g *Gate) waitForQuota(
	ctx context.Context, c *Call, quota *inflight.Reservation, pool *inflight.MemoryPool, bytes int64,
) error {
	left := c.timeLeft(g.opts.RequestTimeout)
	// ctx can have a different deadline than c. It may belong to one page of a scan, or to a
	// request to a replica that continues after the client has received its reply.
	if deadline, ok := ctx.Deadline(); ok {
		left = min(left, time.Until(deadline))
	}
	// Detach from ctx so that WithTimeout always starts its own timer. The context of a request to
	// a replica reports a deadline but has no timer that enforces it.
	wait, cancel := context.WithTimeout(context.WithoutCancel(ctx), left/2)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	start, before := time.Now(), quota.Bytes()
	grow := quota.Grow
	if HasPriority(ctx) {
		grow = quota.GrowWithPriority
	}
	err := grow(wait, pool, bytes)
	if err == nil && g.HasMemoryLimit() && quota.Bytes() > before {
		heap.CollectIfNeeded(bytes)
	}
	c.recordQuotaWait(time.Since(start))
	if err != nil && !errors.Is(err, inflight.ErrReservationFrozen) {
		return g.RejectOverloaded(err)
	}
	return err
}

// WaitingForMemory reports whether the request in ctx is waiting for a memory quota. If so, the
// delay must not be attributed to slow replicas.
func (g *Gate) WaitingForMemory(ctx context.Context) bool {
	c := ClientCallFromContext(ctx)
	return c != nil && c.MemoryQuota.Waiting()
}

// KVServiceDesc returns the KV service descriptor with its unary handlers wrapped, so that a large
// request waits for a memory quota before it is decoded.
func (g *Gate) KVServiceDesc() *grpc.ServiceDesc { return g.dataServiceDesc(pb.KV_ServiceDesc) }

// TransactionsServiceDesc is like KVServiceDesc for the Transactions service.
func (g *Gate) TransactionsServiceDesc() *grpc.ServiceDesc {
	return g.dataServiceDesc(pb.Transactions_ServiceDesc)
}

// dataServiceDesc returns a copy of desc whose unary handlers authenticate the caller, reserve
// memory before they decode a large request, and release that memory after replying.
func (g *Gate) dataServiceDesc(desc grpc.ServiceDesc) *grpc.ServiceDesc {
	desc.Methods = slices.Clone(desc.Methods)
	for i := range desc.Methods {
		handle, method := desc.Methods[i].Handler, "/"+desc.ServiceName+"/"+desc.Methods[i].MethodName
		desc.Methods[i].Handler = func(srv any, ctx context.Context, receive func(any) error,
			in grpc.UnaryServerInterceptor) (any, error) {
			if err := g.checkClusterID(ctx); err != nil {
				return nil, err
			}
			// Authenticate first, so that unauthenticated callers cannot reserve memory.
			user, err := g.authenticateOrDeny(ctx, method)
			if err != nil {
				return nil, err
			}
			call := &Call{Context: ctx, user: user, isUnary: true}
			if g.opts.Tracer != nil {
				call.Traceparent = incomingTraceparent(ctx)
			}
			reply, err := handle(srv, call, func(req any) error { return g.receiveRequest(call, req, receive) }, in)
			if err != nil {
				call.MemoryQuota.Release()
				if !call.admissionDecided { // the request failed before Enter, typically for lack of memory
					g.ReportIfSlowOrTraced(call, opName(method), nil, time.Now(), err)
				}
				return nil, err
			}
			return call.WrapReply(reply.(proto.Message), call.timeLeft(g.opts.RequestTimeout)), nil
		}
	}
	return &desc
}

// RetryMethodKey is a key in an error's metadata. Its value names the RPC with which the client
// should retry a call that failed on a Session stream.
const RetryMethodKey = "ask_again_by"

// IsLargeReadRejection reports whether a call failed because its context does not allow large reads.
func IsLargeReadRejection(err error) bool {
	return err != nil && rpcerr.From(err).Metadata[RetryMethodKey] != ""
}

// TooLargeForSessionError returns the error that asks the client to read a large item with a
// separate Get call. On a KV.Session stream, the item would delay the other calls on that stream.
func TooLargeForSessionError(size int) *rpcerr.Fault {
	f := rpcerr.Invalid(pb.Reason_REASON_VALUE_TOO_LARGE,
		"an item of %d bytes is too large for a Session stream; read the item with a separate Get call",
		size)
	f.Metadata = map[string]string{RetryMethodKey: "Get"}
	return f
}
