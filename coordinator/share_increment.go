package coordinator

import (
	"context"
	"errors"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/ring"
)

// queuedIncrement is a member of a group of increments.
type queuedIncrement struct {
	write    causal.Write
	deadline time.Time
}

type incrementGroup = shareGroup[queuedIncrement, PutResult]

// coordinateOrShare is coordinatePut, except that the concurrent increments of a counter share a write. For
// those, it may wait for the outcome.
func (c *Coordinator) coordinateOrShare(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	if req.isPlainIncrement() && c.mayShare(ctx) {
		c.shareIncrement(ctx, req, done)
	} else {
		c.coordinatePut(ctx, req, done)
	}
}

// isPlainIncrement reports whether r is an increment that its tally and its shareKey describe completely.
func (r *PutRequest) isPlainIncrement() bool {
	w := r.Write.Counter
	return w != nil && !w.Reset && r.SessionToken == nil && !r.Explain && len(r.UnreachableNodes) == 0
}

func (c *Coordinator) shareIncrement(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	if err := c.beginRequest(); err != nil {
		done(PutResult{}, err)
		return
	}
	defer c.runningWork.Done()
	deadline, _ := ctx.Deadline()
	key := shareKey{item: queueKey(req.Item), group: req.Group, level: req.W, strict: req.Strict, sync: req.Sync}
	g, position := c.sharedIncrements.join(key, queuedIncrement{req.Write, deadline}, causal.MaxSharedIncrements)
	if position == 0 && len(g.members) == 1 {
		c.coordinatePut(ctx, req, func(result PutResult, err error) {
			c.sharedIncrements.finish(g, result, err)
			done(result, err)
		})
		return
	}
	req.cachedPlacement = nil // the owners' health may change while the request waits
	if position == 0 {
		c.startIncrements(ctx, req, g)
	}
	switch {
	case !g.await(ctx): // the increment stays in its group
		done(PutResult{}, &QuorumError{
			Op: req.Op(), Kind: ErrOutcomeUnknown, Err: ctx.Err(),
			Count: quorum.Count{Required: ring.RequiredResponses(req.W, req.N)},
		})
	case g.err == nil || errors.Is(g.err, ErrOutcomeUnknown):
		if position > 0 {
			c.metrics.RecordSharedOperation(sharedIncrement)
		}
		result := g.result
		result.IsDuplicate = result.repeatedIncrements.Has(position)
		done(result, g.err)
	default:
		// The store applies all increments or none, so nothing was written. The cause may be a single writer,
		// whose client sends its delta again after a rejection. Each increment thus needs its own verdict.
		// A counter that keeps rejecting writers therefore gains little from sharing.
		c.coordinatePut(ctx, req, done)
	}
}

// startIncrements starts the write of a group, given the request of its first member. The write lasts until
// the latest deadline, even if that member's client disconnects.
func (c *Coordinator) startIncrements(ctx context.Context, req PutRequest, g *incrementGroup) {
	counter, latest := *req.Write.Counter, g.members[0].deadline
	for _, m := range g.members[1:] {
		counter.Others = append(counter.Others, m.write)
		if m.deadline.After(latest) {
			latest = m.deadline
		}
	}
	req.Write.Counter = &counter
	shared := workers.NewLazyContext(context.WithoutCancel(ctx), latest)
	c.spawn(func() {
		c.coordinatePut(shared, req, func(result PutResult, err error) {
			shared.Cancel()
			c.sharedIncrements.finish(g, result, err)
		})
	})
}
