package admission

import (
	"cmp"
	"context"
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
	isLease  bool
	// pacing is not nil if all calls are paced. It is a lock, held by the call that waits for all of them.
	pacing chan struct{}
}

var exemptRateState = &APIRateState{exempt: true}

type apiRateStateKey struct{}

// WithAPIRateState returns a context whose calls share s.
func WithAPIRateState(ctx context.Context, s *APIRateState) context.Context {
	return context.WithValue(ctx, apiRateStateKey{}, s)
}

func apiRateState(ctx context.Context) *APIRateState {
	s, _ := ctx.Value(apiRateStateKey{}).(*APIRateState)
	return s
}

// Reset prepares s for the next request.
func (s *APIRateState) Reset() { s.admitted.Store(false) }

func (s *APIRateState) isPaced() bool { return s != nil && s.pacing != nil }

// WithoutRateQuota returns a context whose calls are free.
func WithoutRateQuota(ctx context.Context) context.Context {
	return WithAPIRateState(ctx, exemptRateState)
}

// WithPacing returns a context whose calls are charged and delayed like one delete.
func WithPacing(ctx context.Context) context.Context {
	if apiRateState(ctx).isPaced() {
		return ctx
	}
	return WithAPIRateState(ctx, &APIRateState{pacing: make(chan struct{}, 1)})
}

// WithLeasePriority returns a context whose calls belong to quota.Lease. It preserves WithPacing.
func WithLeasePriority(ctx context.Context) context.Context {
	s := &APIRateState{isLease: true}
	if outer := apiRateState(ctx); outer != nil {
		s.pacing = outer.pacing
	}
	return WithAPIRateState(ctx, s)
}

// AdmitAPIRequest charges an API request that makes no calls, or only free ones, to its user. It can
// fail with RATE_QUOTA, and waits first under WithPacing.
func (g *Gate) AdmitAPIRequest(ctx context.Context, items, bytes int) (err error) {
	user := g.apiRateLimiter(ctx)
	if user == nil {
		return nil
	}
	if api := apiRateState(ctx); api.isPaced() {
		_, err = g.pace(ctx, user, api, quota.Work{Class: quota.PacedSmall, Items: items, Bytes: bytes})
	} else {
		err = user.Admit(quota.Ordinary, items, bytes)
	}
	if err != nil {
		g.opts.Metrics.RecordRequest("change", ConsistencyLabel(nil), resultLabel(ctx, rpcerr.From(err)), 0)
	}
	return err
}

// ChargeAPIBytes is like AdmitAPIRequest for a request that can no longer be rejected.
func (g *Gate) ChargeAPIBytes(ctx context.Context, bytes int) {
	user := g.apiRateLimiter(ctx)
	switch {
	case user == nil:
	case apiRateState(ctx).isPaced():
		user.Charge(quota.PacedSmall, 0, bytes)
	default:
		user.Charge(quota.Ordinary, 0, bytes)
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
