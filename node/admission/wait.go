package admission

import (
	"context"

	"github.com/starling-db/starling/internal/limit/inflight"
	"github.com/starling-db/starling/internal/rpcerr"
)

// MaxWaitChangeCalls is the maximum number of concurrent WaitChange calls per node.
const MaxWaitChangeCalls = 10_000

// enterWaitChange implements Enter for WaitChange, a long poll for a change to one item. These
// calls are mostly idle, so they count against MaxWaitChangeCalls instead of the in-flight request
// limit.
func (g *Gate) enterWaitChange(ctx context.Context, req any) (_ context.Context, done func(error) error, _ error) {
	const op = "wait_change"
	if call := ClientCallFromContext(ctx); call != nil {
		call.admissionDecided = true
	}
	ReleaseAdaptivePermit(ctx)
	start := g.opts.Now()
	caller := ctx // done cancels the context that replaces ctx below
	finish := func(err error) error {
		result := "ok"
		if err != nil {
			f := rpcerr.WithNodeNames(rpcerr.From(err), g.opts.Cluster.Name)
			result, err = resultLabel(caller, f), f
		}
		g.opts.Metrics.RecordRequest(op, ConsistencyLabel(nil), result, g.opts.Now().Sub(start))
		return err
	}
	if err := g.CheckServing(); err != nil {
		return nil, nil, finish(err)
	}
	if err := g.checkRateQuota(ctx, req); err != nil {
		return nil, nil, finish(err)
	}
	userSlot, err := g.acquireUserSlot(ctx, requestKind(op, 0), start)
	if err != nil {
		return nil, nil, finish(err)
	}
	release, err := g.reserveWaitChange(ctx)
	if err != nil {
		userSlot.Release()
		return nil, nil, finish(err)
	}
	ctx, cancel := g.WithRequestDeadline(ctx)
	return ctx, func(err error) error {
		cancel()
		release(err)
		userSlot.Release()
		return finish(err)
	}, nil
}

// reserveWaitChange is like reserveCapacity for a WaitChange call.
func (g *Gate) reserveWaitChange(ctx context.Context) (release func(error), _ error) {
	if HasPriority(ctx) {
		return g.reservePriority(g.priority.calls, 0)
	}
	if waiting := g.numWaitChangeCalls.Add(1); waiting > MaxWaitChangeCalls {
		g.numWaitChangeCalls.Add(-1)
		return nil, g.RejectOverloaded(&inflight.OverloadError{
			Kind: inflight.RequestLimit, InUse: waiting - 1, Limit: MaxWaitChangeCalls, Requested: 1,
		})
	}
	return func(error) { g.numWaitChangeCalls.Add(-1) }, nil
}
