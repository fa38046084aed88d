package admission

import (
	"context"
	"fmt"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// maxPacingDelay ends the wait of a request with a distant deadline while its request ID is still valid.
const maxPacingDelay = 20 * time.Second

// maxShortAttempt exceeds the timeout of an attempt of the Go client that has other nodes and attempts left.
const maxShortAttempt = time.Second

// isShortAttempt reports whether c may come from the Go client, which waits for a rate quota by itself.
func (c *Call) isShortAttempt() bool { return c.timeLeft(maxPacingDelay) < maxShortAttempt }

// MayDelayDeletes reports whether Enter can block for a delete.
func (g *Gate) MayDelayDeletes() bool { return g.opts.Rates.InUse() }

// PacedPageLimits applies quota.User.PageLimits if the caller has a rate quota.
func (g *Gate) PacedPageLimits(ctx context.Context, items, bytes int) (_, _ int) {
	if user, _ := g.rateLimiter(ctx); user != nil {
		return user.PageLimits(items, bytes)
	}
	return items, bytes
}

// rateLimiter returns the caller's limiter, or nil if no quota applies. api is nil for a gRPC call.
func (g *Gate) rateLimiter(ctx context.Context) (user *quota.User, api *APIRateState) {
	if !g.opts.Rates.InUse() {
		return nil, nil
	}
	api = apiRateState(ctx)
	if api != nil && api.exempt {
		return nil, nil
	}
	return g.opts.Rates.User(CallerName(ctx)), api
}

// ratePlan divides the cost of a call between the allowances of its user.
type ratePlan struct {
	// class pays for the request and its response, unless isPaced is set.
	class   quota.Class
	isPaced bool
	// work pays for the rest. waits is set if the call needs that allowance to start.
	work  quota.Work
	waits bool
}

func planRate(req any, api *APIRateState) ratePlan {
	p := ratePlan{class: quota.Ordinary, isPaced: api.isPaced() || onlyDeletes(req)}
	if api != nil && api.isLease || isLeaseRequest(req) {
		p.class = quota.Lease
	}
	p.work, p.waits = pacedWork(req)
	if p.isPaced {
		if !p.waits { // another call of an API request that deletes
			p.work.Class, p.waits = quota.PacedSmall, true
		}
		cost := costOfRequest(req)
		p.work.Items, p.work.Bytes = max(cost.items, 1), cost.bytes
	}
	return p
}

// checkRateQuota charges a data request to its user. It delays paced work, and rejects other requests
// with RATE_QUOTA.
func (g *Gate) checkRateQuota(ctx context.Context, req any) (err error) {
	user, api := g.rateLimiter(ctx)
	if user == nil || isFree(req) {
		return nil
	}
	if _, isScan := req.(*pb.ScanRequest); isScan { // PaceRead and paceStream charge each page
		return nil
	}
	p, cost, inTurn := planRate(req, api), costOfRequest(req), commitsInTurn(req)
	paid, call := p.work.Bytes, ClientCallFromContext(ctx)
	if !p.isPaced && !(inTurn && user.TryOverdraft(p.class, cost.items, cost.bytes)) {
		if err := admit(user, api, p.class, cost); err != nil {
			if mayWait(ctx, call, req) && !call.isShortAttempt() {
				g.delayRejection(ctx, user, call.messageBytes)
			}
			return err
		}
	}
	switch {
	case !p.waits, inTurn && user.TryOverdraft(p.work.Class, p.work.Items, paid):
	case p.isPaced && p.class == quota.Lease && tryRelease(user, p.work):
	case p.isPaced && waitsInClient(call, user, p.work):
		paid, err = g.paceInClient(user, req, p.work)
	default:
		paid, err = g.pace(ctx, user, api, p.work)
	}
	if call != nil {
		call.prepaidBytes = paid
	}
	return err
}

// tryRelease charges the release of a lease as a delete or, if deletes must wait, as a renewal.
func tryRelease(user *quota.User, w quota.Work) bool {
	_, ok := user.TryPace(w)
	return ok || user.Admit(quota.Lease, w.Items, w.Bytes) == nil
}

// waitsInClient selects paceInClient. A call with a long timeout may come from a client that does not retry.
// One such call can wait on the node, because a client's concurrency limit is at least two.
func waitsInClient(call *Call, user *quota.User, w quota.Work) bool {
	return call != nil && call.OnSession && (call.isShortAttempt() || user.HasWaiting(w.Class))
}

// paceInClient is like pace for a delete of the Go client, which waits and retries after a rejection. That
// client would take a wait on the node for overload, and hold back all its other calls. The age of the
// request ID shows how long it has tried.
func (g *Gate) paceInClient(user *quota.User, req any, w quota.Work) (paid int, _ error) {
	if paid, ok := user.TryPace(w); ok {
		return paid, nil
	}
	var waited time.Duration
	if r, ok := req.(interface{ GetRequestId() []byte }); ok {
		if id, err := causal.ParseRequestID(r.GetRequestId()); err == nil {
			waited = g.opts.Now().Sub(time.UnixMilli(id.Millis()))
		}
	}
	return user.StartOverdue(w, waited)
}

// admit charges a call, or rejects it unless an earlier call of the same API request was admitted.
func admit(user *quota.User, api *APIRateState, class quota.Class, cost requestCost) error {
	if api != nil && api.admitted.Load() {
		user.Charge(class, cost.items, cost.bytes)
		return nil
	}
	err := user.Admit(class, max(cost.items, 1), cost.bytes)
	if err == nil && api != nil {
		api.admitted.Store(true)
	}
	return err
}

// pace delays a call until its allowance admits w, and returns the bytes that it has charged. A paced API
// request waits only once, or once for each page of a range.
func (g *Gate) pace(ctx context.Context, user *quota.User, api *APIRateState, w quota.Work) (paid int, err error) {
	if api.isPaced() && !w.IsRange {
		unlock, lockErr := workers.Acquire(ctx, api.pacing)
		if lockErr != nil {
			return 0, lockErr
		}
		defer unlock()
		if api.admitted.Load() {
			user.Charge(w.Class, w.Items, w.Bytes)
			return w.Bytes, nil
		}
		defer func() { api.admitted.Store(err == nil) }()
	}
	if paid, ok := user.TryPace(w); ok {
		return paid, nil
	}
	ReleaseAdaptivePermit(ctx)
	// A write that starts just before its deadline would have an unknown outcome, unlike a rejected one.
	limit := maxPacingDelay
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/3*2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	defer context.AfterFunc(g.opts.Stopping, cancel)()
	return user.Pace(ctx, w)
}

// ChargeResponse charges what a call has read and returned to the caller's rate quota. ctx must come from
// Enter, and err is the call's result.
func (g *Gate) ChargeResponse(ctx context.Context, req, reply any, err error) {
	user, api := g.rateLimiter(ctx)
	if user == nil || numRequestItems(req) == 0 {
		return
	}
	p, paid := planRate(req, api), 0
	if call := ClientCallFromContext(ctx); call != nil {
		paid = call.prepaidBytes
	}
	// A refused release returns a value. It must pay like a read, because it can bypass the paced allowance.
	if size := responseBytes(reply); p.isPaced && p.class != quota.Lease {
		p.work.Bytes += size
	} else if size > 0 {
		user.Charge(p.class, 0, size)
	}
	p.work.Items = numRangeDeletes(reply)
	p.work.Bytes += unreturnedBytes(ctx, req, reply)
	if err != nil { // replicas that did not answer in time have still read
		p.work.Bytes = max(p.work.Bytes, paid)
	}
	if p.work.IsRange || p.work.Bytes != paid {
		user.Settle(p.work, paid)
	}
}

// ChargeCachedRead applies the caller's rate quota to a read that was served without a call to Enter.
// ctx must come from CheckAccessContext. After an error, the caller must discard the reply.
func (g *Gate) ChargeCachedRead(ctx context.Context, req *pb.OwnRequest, reply *pb.OwnReply) error {
	if user, _ := g.rateLimiter(ctx); user != nil && !isFree(req) {
		return user.Admit(planRate(req, nil).class, 1, costOfRequest(req).bytes+responseBytes(reply))
	}
	return nil
}

// paceStream delays a message of a streaming response until the caller's rate quota allows it. Each page
// of a scan counts as a request.
func (g *Gate) paceStream(ctx context.Context, message any) error {
	user, _ := g.rateLimiter(ctx)
	if user == nil {
		return nil
	}
	size := responseBytes(message)
	if _, isScan := message.(*pb.ScanResponse); isScan {
		return user.Wait(ctx, 1, size)
	}
	if size == 0 {
		return nil
	}
	return user.Wait(ctx, 0, size)
}

// ThrottledUsers returns the users whose requests were recently rejected with RATE_QUOTA.
func (g *Gate) ThrottledUsers() []*pb.ThrottledUser {
	if !g.opts.Rates.InUse() {
		return nil
	}
	return g.opts.Rates.Throttled()
}

func formatUserQuota(r *pb.SetUserQuotaRequest) string {
	text := r.GetUser()
	if r.RequestsPerSecond != nil {
		text += fmt.Sprint(" requests=", r.GetRequestsPerSecond())
	}
	if r.BytesPerSecond != nil {
		text += fmt.Sprint(" bytes=", r.GetBytesPerSecond())
	}
	return text
}
