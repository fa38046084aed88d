package admission

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"

	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// APIRateState applies a rate quota to a request of the API port, which may make several calls. Only
// the first can be rejected. Otherwise the read of a read-modify-write would take the token that the write
// needs, and a user above its quota would complete nothing.
type APIRateState struct {
	admitted atomic.Bool
	exempt   bool
}

var exemptRateState = &APIRateState{exempt: true}

type apiRateStateKey struct{}

// WithAPIRateState returns a context whose calls share s.
func WithAPIRateState(ctx context.Context, s *APIRateState) context.Context {
	return context.WithValue(ctx, apiRateStateKey{}, s)
}

// Reset prepares s for the next request.
func (s *APIRateState) Reset() { s.admitted.Store(false) }

// WithoutRateQuota returns a context whose calls are free.
func WithoutRateQuota(ctx context.Context) context.Context {
	return WithAPIRateState(ctx, exemptRateState)
}

// rateLimiter returns the caller's limiter, or nil if no quota applies. api is nil for a gRPC call.
func (g *Gate) rateLimiter(ctx context.Context) (user *quota.User, api *APIRateState) {
	if !g.opts.Rates.InUse() {
		return nil, nil
	}
	api, _ = ctx.Value(apiRateStateKey{}).(*APIRateState)
	if api != nil && api.exempt {
		return nil, nil
	}
	return g.opts.Rates.User(CallerName(ctx)), api
}

// checkRateQuota charges a data request to its user, or rejects it with RATE_QUOTA.
func (g *Gate) checkRateQuota(ctx context.Context, req any) error {
	user, api := g.rateLimiter(ctx)
	if user == nil || isFreeToStart(req) {
		return nil
	}
	cost := costOfRequest(req)
	if commitsInTurn(req) && user.TryOverdraft(cost.items, cost.bytes) {
		return nil
	}
	return admit(user, api, cost)
}

// commitsInTurn reports whether req is a transaction with a ticket. If it were rejected, other users would
// wait for its turn while its client backs off. The ticket is not verified, so it must not make req free.
func commitsInTurn(req any) bool {
	r, ok := req.(*pb.TransactRequest)
	return ok && len(r.GetTicket()) > 0 && len(r.GetActions()) > 0
}

// admit charges a call, or rejects it unless an earlier call of the same API request was admitted.
func admit(user *quota.User, api *APIRateState, cost requestCost) error {
	if api != nil && api.admitted.Load() {
		user.Charge(cost.items, cost.bytes)
		return nil
	}
	err := user.Admit(max(cost.items, 1), cost.bytes)
	if err == nil && api != nil {
		api.admitted.Store(true)
	}
	return err
}

// isFreeToStart reports whether req is a delete, a digest request, a scan or the end of a turn.
// ChargeResponse charges a delete that fails, and paceStream charges a scan.
func isFreeToStart(req any) bool {
	switch r := req.(type) {
	case *pb.DeleteRequest, *pb.BatchDeleteRequest, *pb.DeleteRangeRequest, *pb.ScanRequest:
		return true
	case *pb.OwnRequest:
		return r.GetDigestOnly()
	case *pb.ChangeRequest:
		return r.GetDelete()
	case *pb.TransactRequest:
		if len(r.GetActions()) == 0 && len(r.GetToken()) == 0 {
			return true // it only ends a turn, for which other transactions wait
		}
		deletes := false
		for _, action := range r.GetActions() {
			if action.GetWrite() != nil && !action.GetDelete() {
				return false
			}
			deletes = deletes || action.GetDelete()
		}
		return deletes
	}
	return false
}

// ChargeResponse charges the bytes of the response to req to the caller's rate quota. ctx must come from
// Enter. A delete whose condition was not met has only read, so it can be rejected like a read. After an
// error, the caller must discard the reply.
func (g *Gate) ChargeResponse(ctx context.Context, req, reply any) error {
	user, api := g.rateLimiter(ctx)
	if user == nil {
		return nil
	}
	size := responseBytes(reply)
	if isRefusal(reply) && isFreeToStart(req) {
		cost := costOfRequest(req)
		cost.bytes += size
		return admit(user, api, cost)
	}
	if size > 0 {
		user.Charge(0, size)
	}
	return nil
}

// isRefusal reports whether reply answers a conditional write or a transaction that had no effect.
func isRefusal(reply any) bool {
	r, ok := reply.(interface{ GetRefused() pb.Reason })
	return ok && r.GetRefused() != pb.Reason_REASON_UNSPECIFIED
}

// AdmitAPIRequest charges an API request whose calls are free (see WithoutRateQuota) to its user, or
// rejects it with RATE_QUOTA.
func (g *Gate) AdmitAPIRequest(ctx context.Context, items, bytes int) error {
	user := g.apiRateLimiter(ctx)
	if user == nil {
		return nil
	}
	err := user.Admit(items, bytes)
	if err != nil {
		g.opts.Metrics.RecordRequest("change", ConsistencyLabel(nil), resultLabel(ctx, rpcerr.From(err)), 0)
	}
	return err
}

// ChargeAPIBytes is like AdmitAPIRequest for a request that can no longer be rejected.
func (g *Gate) ChargeAPIBytes(ctx context.Context, bytes int) {
	if user := g.apiRateLimiter(ctx); user != nil {
		user.Charge(0, bytes)
	}
}

// apiRateLimiter returns the limiter of an API request's caller, or nil if no quota applies.
func (g *Gate) apiRateLimiter(ctx context.Context) *quota.User {
	if !g.opts.Rates.InUse() {
		return nil
	}
	name, _ := g.authenticate(ctx, pb.KV_Get_FullMethodName) // the request's calls report an error
	return g.opts.Rates.User(cmp.Or(name, CallerName(ctx)))
}

// ChargeCachedRead applies the caller's rate quota to a read that was served without a call to Enter.
// ctx must come from CheckAccessContext. After an error, the caller must discard the reply.
func (g *Gate) ChargeCachedRead(ctx context.Context, req *pb.OwnRequest, reply *pb.OwnReply) error {
	if user, _ := g.rateLimiter(ctx); user != nil && !req.GetDigestOnly() {
		return user.Admit(1, costOfRequest(req).bytes+responseBytes(reply))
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
