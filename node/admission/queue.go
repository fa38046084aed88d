package admission

import (
	"cmp"
	"context"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/limit/adaptive"
	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/rpcerr"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// AWS SDKs, HTTP clients and generated gRPC clients do not throttle themselves. A quick rejection frees their
// connection or stream for the next request, until the node does nothing but reject. Their requests therefore
// wait for the adaptive limit, which costs no CPU time and slows the sender.
//
// Calls on a Session stream do not wait, because the Go client has its own queue; see SessionRejections. Nor do
// forwarded writes, which another node has admitted, and lease requests. A backlog takes no capacity from these.
//
// Medium requests, above MaxSmallValueBytes, have their own limit and queue, because their latency would lower
// the limit of short requests. Those above LargeMessageBytes wait for a memory quota instead.

const (
	// maxQueueWait limits the wait for the adaptive limit. Recent requests go first, so it hardly affects the
	// latency of successes. It is long because HTTP, TLS and a signature cost almost half as much as a read,
	// and each connection can cause one rejection in this time.
	maxQueueWait = 4 * time.Second
	// maxQueuedBytes limits the memory of the requests in each queue.
	maxQueuedBytes = 128 << 20
)

func queueBytes(o Options) int {
	if o.Memory.Limit > 0 {
		return min(maxQueuedBytes, int(o.Memory.SmallRequests))
	}
	return maxQueuedBytes
}

// queueWait returns how long a request may wait. It leaves half of the remaining time for the work.
func (g *Gate) queueWait(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(maxQueueWait, time.Until(deadline)/2)
	}
	return min(maxQueueWait, g.opts.RequestTimeout/2)
}

// waitForPermit returns a permit of an adaptive limit, or OVERLOADED. size is the memory of the request.
func (g *Gate) waitForPermit(ctx context.Context, user string, size int, isMedium bool) (*adaptive.Permit, error) {
	limiter := g.adaptiveLimit
	if isMedium {
		limiter = g.mediumLimit
	}
	if !g.opts.EnforcePermissions {
		user = "" // any caller can act as any user
	}
	permit, err := limiter.AcquireFair(ctx, user, size, g.queueWait(ctx))
	if err != nil {
		return nil, g.RejectOverloaded(err)
	}
	return permit, nil
}

// mayWait reports whether req is a unary gRPC call that the node may hold back to slow its sender.
func mayWait(ctx context.Context, call *Call, req any) bool {
	return call != nil && call.isUnary && call.messageBytes <= LargeMessageBytes &&
		apiRateState(ctx) == nil && !HasPriority(ctx) && !isLeaseRequest(req)
}

// reserveQueued implements reserveForClient for a local single-item request that may wait.
func (g *Gate) reserveQueued(
	ctx context.Context, call *Call, size int,
) (userSlot inflight.UserSlot, release func(error), err error) {
	permit, err := g.waitForPermit(ctx, call.user, call.messageBytes, size > MaxSmallValueBytes)
	if err != nil {
		return userSlot, nil, err
	}
	defer func() {
		if err != nil {
			permit.Release(adaptive.Failed)
		}
	}()
	if err := g.CheckServing(); err != nil { // readiness may have ended during the wait
		return userSlot, nil, err
	}
	// Calls that wait for a dead replica or a lock outlast their permits, so users must still share --max-in-flight.
	now := g.opts.Now()
	if userSlot, err = g.acquireUserSlot(ctx, inflight.LongRequest, now); err != nil {
		return userSlot, nil, err
	}
	free, err := g.tryAcquireInFlight(size)
	if err != nil {
		userSlot.ReleaseRejected(g.concurrencyLimitFunc(inflight.LongRequest), now)
		return userSlot, nil, g.RejectOverloaded(err)
	}
	return userSlot, holdPermit(call, permit, free), nil
}

// APIRequest describes a request of the API port that has been received, but not decoded.
type APIRequest struct {
	// Op is the label under which a rejection is counted. If it is empty, the request does not wait.
	Op string
	// RateItems is the least number of items that the request charges to quota.Ordinary. It is 0 if the
	// request may use another allowance, or if only its body reveals its cost.
	RateItems int
}

// APIPermit is an API request's permit of the adaptive limit. It covers all short calls of the request, so
// that the limit cannot reject work that is half done. The zero value holds no permit.
type APIPermit struct {
	permit    atomic.Pointer[adaptive.Permit]
	succeeded atomic.Bool // a call has succeeded, so the latency is that of real work
	isMedium  bool        // set before permit
}

type apiPermitKey struct{}

// WithAPIPermit returns the context for Gate.QueueAPIRequest and for the request's calls.
func WithAPIPermit(ctx context.Context, p *APIPermit) context.Context {
	return context.WithValue(ctx, apiPermitKey{}, p)
}

func apiPermit(ctx context.Context) *APIPermit {
	p, _ := ctx.Value(apiPermitKey{}).(*APIPermit)
	return p
}

// Release must be called before the response is sent, because the client may be slow. It is idempotent.
func (p *APIPermit) Release() {
	outcome := adaptive.Failed
	if p.succeeded.Load() {
		outcome = adaptive.Done
	}
	p.permit.Swap(nil).Release(outcome)
}

// covers reports whether a call runs under p, which may be nil. A query of an API request usually returns a
// few items, and so counts as short.
func (p *APIPermit) covers(op string, kind inflight.RequestKind, allowance time.Duration) bool {
	if p == nil || p.permit.Load() == nil || allowance > 0 {
		return false
	}
	return kind == inflight.ShortRequest || op == "query" || p.isMedium && (isPointOp(op) || op == "batch_put")
}

// reserveCovered is like reserveCapacity for a call that p covers.
func (g *Gate) reserveCovered(p *APIPermit, size int) (release func(error), _ error) {
	free, err := g.tryAcquireInFlight(size)
	if err != nil {
		return nil, g.RejectOverloaded(err)
	}
	return func(err error) {
		if err == nil {
			p.succeeded.Store(true)
		}
		free()
	}, nil
}

// ReleaseAdaptivePermit stops counting the request in ctx, if any, toward the adaptive concurrency limit. It
// must precede a wait that does not indicate the node's load. A call still counts toward --max-in-flight.
func ReleaseAdaptivePermit(ctx context.Context) {
	if c := ClientCallFromContext(ctx); c != nil {
		c.limiterPermit.Release(adaptive.Failed)
	}
	apiPermit(ctx).abandon()
}

// BeginWait is like ReleaseAdaptivePermit, and also keeps the request's latency from throttling background work.
func BeginWait(ctx context.Context) {
	if c := ClientCallFromContext(ctx); c != nil {
		c.hasWaited.Store(true)
	}
	ReleaseAdaptivePermit(ctx)
}

func (p *APIPermit) abandon() {
	if p != nil {
		p.permit.Swap(nil).Release(adaptive.Failed)
	}
}

// QueueAPIRequest fills the APIPermit of ctx, or fails with OVERLOADED or RATE_QUOTA. The body must have
// arrived, so that a slow sender holds no permit. Its signature must have been verified, because anyone can
// name an access key.
func (g *Gate) QueueAPIRequest(ctx context.Context, r APIRequest, bodyBytes int) error {
	if r.Op == "" {
		return nil
	}
	user, err := g.authenticateOrDeny(ctx, pb.KV_Get_FullMethodName)
	if err != nil {
		return err
	}
	user = cmp.Or(user, CallerName(ctx))
	if err := g.rejectIfOverQuota(ctx, user, r.RateItems, bodyBytes); err != nil {
		g.recordAPIRejection(r, err)
		return err
	}
	if bodyBytes > LargeMessageBytes {
		return nil
	}
	p := apiPermit(ctx)
	p.isMedium = bodyBytes > MaxSmallValueBytes
	permit, err := g.waitForPermit(ctx, user, bodyBytes, p.isMedium)
	if err != nil {
		g.recordAPIRejection(r, err)
		return err
	}
	p.permit.Store(permit)
	return nil
}

func (g *Gate) recordAPIRejection(r APIRequest, err error) {
	g.opts.Metrics.RecordRequest(r.Op, ConsistencyLabel(nil), rpcerr.ReasonName(rpcerr.From(err).Reason), 0)
}

// rejectIfOverQuota returns the RATE_QUOTA error that the request's first call would get.
func (g *Gate) rejectIfOverQuota(ctx context.Context, name string, items, bodyBytes int) error {
	if items == 0 || !g.opts.Rates.InUse() {
		return nil
	}
	user := g.opts.Rates.User(name)
	if user == nil {
		return nil
	}
	err := user.RejectIfInDebt(items)
	if err != nil {
		g.delayRejection(ctx, user, bodyBytes)
	}
	return err
}
