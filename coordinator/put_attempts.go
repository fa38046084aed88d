package coordinator

import (
	"context"
	"errors"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator/quorum"
	"github.com/starling-db/starling/ring"
)

// coordinatePut runs one write on this node, with as many attempts as it needs. It may wait for reads of the
// item and for the local replica.
func (c *Coordinator) coordinatePut(ctx context.Context, req PutRequest, done func(PutResult, error)) {
	if req.SessionToken != nil {
		c.coordinateSessionPut(ctx, req, done)
		return
	}
	if req.isOptimistic() && req.begun == nil && !c.AllowsOptimism(&req) {
		c.readAndPut(ctx, req, done)
		return
	}
	if req.PreRead != nil {
		state, err := req.PreRead.ReadBeforeWrite(ctx)
		if err != nil {
			done(PutResult{}, err)
			return
		}
		req.setReadState(state)
	}
	if err := c.beginPut(&req); err != nil {
		done(PutResult{}, err)
		return
	}
	req.Strict = req.Strict || ring.IsPerDatacenter(req.W)
	p := &putAttempts{c: c, ctx: ctx, req: req, done: done}
	p.attempt()
}

// beginPut is like beginRequest. A put that a batch has begun is accepted even while the coordinator
// closes, because it must store its hints.
func (c *Coordinator) beginPut(req *PutRequest) error {
	if req.begun == nil {
		return c.beginRequest()
	}
	c.runningWork.Add(1)
	return nil
}

// putAttempts is the state that the attempts of a write share. They run one at a time.
type putAttempts struct {
	c    *Coordinator
	ctx  context.Context
	req  PutRequest
	done func(PutResult, error)

	plannedEpoch uint64 // the epoch of the latest attempt
	// reuseAbove is zero until a replica rejects the version as too old. The next attempt must then use a
	// timestamp above it (see ClosedTimestampError).
	reuseAbove        causal.HLC
	unknownOutcomeErr *QuorumError // error of the first attempt that may have taken effect
}

// attempt starts the next attempt, after the lookups of the request ID that the local replica asks for.
func (p *putAttempts) attempt() {
	c, ctx, req := p.c, p.ctx, p.req // a lookup changes only this attempt's copy of the request
	p.req.cachedPlacement, p.req.begun = nil, nil
	p.plannedEpoch = c.cluster.Epoch().Number
	if req.begun != nil {
		if epoch := req.begun.plannedEpoch(); epoch != nil {
			p.plannedEpoch = epoch.Number
		}
		req.begun.resume(ctx, req, p.onOutcome)
		return
	}
	err := c.createAndReplicate(ctx, req, p.reuseAbove, p.onOutcome)
	for err != nil {
		if unproven, ok := errors.AsType[*causal.UnprovenError](err); ok {
			err = c.proveTimestamp(ctx, &req, unproven.Timestamp, p.reuseAbove != 0)
		} else if errors.Is(err, causal.ErrLookupNeeded) {
			err = c.addLookup(ctx, &req)
		} else if err == causal.ErrExpiryCheckNeeded {
			c.checkExpiry(ctx, &req)
			err = nil
		}
		if err != nil {
			p.onOutcome(PutResult{}, err)
			return
		}
		err = c.createAndReplicate(ctx, req, p.reuseAbove, p.onOutcome)
	}
}

// checkExpiry adds a quorum read to req, which would replace a version that has expired on the local replica. The write
// continues if the read fails, so that it stays as available as any other.
func (c *Coordinator) checkExpiry(ctx context.Context, req *PutRequest) {
	ctx, cancel := withLookupTimeout(ctx, 3)
	defer cancel()
	level, _ := lookupLevels(req.W, req.N)
	got, err := c.Get(ctx, GetRequest{Item: req.Item, Group: req.Group, R: level, Policy: req.Policy, Strict: true, Sync: req.Sync})
	if req.Write.Expiry = causal.ExpiryUnknown; err == nil && !got.Stale {
		req.Write.Expiry = causal.ExpiryConfirmed
		req.addAnswer(req.lookup, got.State)
	}
}

// onOutcome ends the write or starts another attempt. It does not block.
func (p *putAttempts) onOutcome(result PutResult, err error) {
	if q, ok := errors.AsType[*QuorumError](err); ok && p.unknownOutcomeErr == nil && errors.Is(q, ErrOutcomeUnknown) {
		p.unknownOutcomeErr, p.req.Write.Attempt = q, causal.DeclaredRetry
	}
	switch {
	case p.req.SetReader != nil && p.continueSet(result, err):
	case err == nil && len(result.missingMarks) > 0:
		written := result // capturing result would move it to the heap for every write
		p.c.spawn(func() { p.c.spreadMarks(p.ctx, p.req, written, p.reply) })
	case newestStaleEpochError(err) != nil || highestClosedTimestampError(err) != nil:
		failed := result
		p.c.spawn(func() { // fetching an epoch or creating a version may block
			if p.prepareRetry(err) {
				p.attempt()
			} else {
				p.reply(failed, err)
			}
		})
	default:
		p.reply(result, err)
	}
}

// prepareRetry reports whether a later timestamp or a newer epoch may overcome err, and obtains it.
func (p *putAttempts) prepareRetry(err error) bool {
	if tooLateErr := highestClosedTimestampError(err); tooLateErr != nil && p.reuseAbove == 0 && p.ctx.Err() == nil {
		p.reuseAbove = tooLateErr.ClosedTimestamp
		return true
	}
	return p.c.refreshEpochForReplan(p.ctx, p.plannedEpoch, err)
}

// reply answers the caller, given the outcome of the last attempt.
func (p *putAttempts) reply(result PutResult, err error) {
	defer p.c.runningWork.Done()
	if err != nil && p.unknownOutcomeErr != nil {
		// An earlier attempt created a version, so the outcome stays unknown.
		if errors.Is(err, ErrNotCoordinator) {
			p.unknownOutcomeErr.Err = err
		}
		err = p.unknownOutcomeErr
	}
	if err != nil && p.c.localReplica.IsDiskFailure(err) {
		err = &QuorumError{
			Op: p.req.Op(), Kind: ErrOutcomeUnknown,
			Count: quorum.Count{Required: ring.RequiredResponses(p.req.W, p.req.N)}, Err: err,
		}
	}
	p.done(result, err)
}

// highestClosedTimestampError returns the ClosedTimestampError with the highest closed timestamp
// among the causes of err, or nil.
func highestClosedTimestampError(err error) (highest *ClosedTimestampError) {
	q, ok := errors.AsType[*QuorumError](err)
	if !ok {
		return nil
	}
	for _, c := range q.Causes {
		tooLateErr, ok := errors.AsType[*ClosedTimestampError](c.Err)
		if ok && (highest == nil || tooLateErr.ClosedTimestamp > highest.ClosedTimestamp) {
			highest = tooLateErr
		}
	}
	return highest
}
