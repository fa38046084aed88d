package admission

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/starling-db/starling/node/quota"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// APIRateState applies a rate quota to a request of the API port, which may make several calls. Only
// the first can be rejected. Otherwise the read of a read-modify-write would take the token that the write
// needs, and a user above its quota would complete nothing.
type APIRateState struct{ admitted, exempt atomic.Bool }

type apiRateStateKey struct{}

// WithAPIRateState returns a context whose calls share s.
func WithAPIRateState(ctx context.Context, s *APIRateState) context.Context {
	return context.WithValue(ctx, apiRateStateKey{}, s)
}

// Reset prepares s for the next request.
func (s *APIRateState) Reset() {
	s.admitted.Store(false)
	s.exempt.Store(false)
}

// ExemptFromRateQuota makes the remaining calls of the API request in ctx free.
func ExemptFromRateQuota(ctx context.Context) {
	if s, ok := ctx.Value(apiRateStateKey{}).(*APIRateState); ok {
		s.exempt.Store(true)
	}
}

// rateLimiter returns the caller's limiter, or nil if no quota applies. api is nil for a gRPC call.
func (g *Gate) rateLimiter(ctx context.Context) (user *quota.User, api *APIRateState) {
	if !g.opts.Rates.InUse() {
		return nil, nil
	}
	api, _ = ctx.Value(apiRateStateKey{}).(*APIRateState)
	if api != nil && api.exempt.Load() {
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

// isFreeToStart reports whether req is a delete, a digest request, or a scan, which paceStream charges.
func isFreeToStart(req any) bool {
	switch r := req.(type) {
	case *pb.DeleteRequest, *pb.BatchDeleteRequest, *pb.DeleteRangeRequest, *pb.ScanRequest:
		return true
	case *pb.OwnRequest:
		return r.GetDigestOnly()
	case *pb.ChangeRequest:
		return r.GetDelete()
	case *pb.TransactRequest:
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

// ChargeResponse charges the bytes of a response to the caller's rate quota. ctx must come from Enter.
func (g *Gate) ChargeResponse(ctx context.Context, reply any) {
	if user, _ := g.rateLimiter(ctx); user != nil {
		if size := responseBytes(reply); size > 0 {
			user.Charge(0, size)
		}
	}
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
