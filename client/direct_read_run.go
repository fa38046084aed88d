package client

import (
	"bytes"
	"context"
	"errors"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/limit/adaptive"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// run queries the owners and compares their digests. It returns nil if the caller must fall back to
// a server-coordinated get.
func (r *directRead) run(ctx context.Context, start, deadline time.Time) *pb.GetResponse {
	r.limiterOutcome = adaptive.Failed
	// Limit the wait, so that there is time left for a server-coordinated get.
	deadline = earliest(deadline, start.Add(baseAttemptTimeout))
	for i := range r.calls {
		c := &r.calls[i]
		c.deadline = deadline
		c.endpoint.mux.addTraceparent(ctx, &c.sessionCall)
		if c.endpoint.mux.submit(&c.sessionCall) != nil {
			r.cancelCalls()
			return nil
		}
	}
	late := !r.wait(ctx, start, deadline)
	var item *pb.GetResponse
	var digest []byte
	var latestOwnerClock causal.HLC
	digestsMatch := true
	for i := range r.calls {
		c := &r.calls[i]
		if !c.completed.Load() {
			if digestsMatch = false; late && ctx.Err() == nil {
				r.lateOwnerAddr = c.endpoint.addr
				// The owner has not responded, so its real latency is at least this long.
				c.endpoint.recordDirectReadLatency(time.Since(start), r.client.pool)
			}
			continue
		}
		direct := c.replyOrStartCooldown(r)
		if direct == nil {
			digestsMatch = false
			continue
		}
		c.endpoint.recordDirectReadLatency(c.endedAt.Sub(start), r.client.pool)
		if i == 0 {
			item, digest = direct.GetItem(), direct.GetDigest()
		}
		digestsMatch = digestsMatch && bytes.Equal(direct.GetDigest(), digest)
		latestOwnerClock = max(latestOwnerClock, causal.HLC(direct.GetHlc()))
	}
	if !digestsMatch || hasExpiredVersion(item, latestOwnerClock) {
		r.cancelCalls()
		return nil
	}
	r.limiterOutcome = adaptive.Done
	return item
}

// cancelCalls cancels the requests in flight.
func (r *directRead) cancelCalls() {
	for i := range r.calls {
		r.calls[i].endpoint.mux.abandon(&r.calls[i].sessionCall) // a no-op for completed calls
	}
}

// wait blocks until all owners have responded or one has failed, and then returns true. It returns
// false if ctx is done or if it gives up on a late owner.
//
// If wait gives up, the read is repeated as a server-coordinated get. When all nodes are slow, that
// get adds load without helping. The method therefore gives up early only if the late owner is
// unresponsive, or if the budget for hedged reads allows another request.
func (r *directRead) wait(ctx context.Context, start, deadline time.Time) bool {
	delay := r.client.hedges.hedgeDelay(r.client.pool, start)
	if delay == 0 {
		delay = defaultDirectReadWait
	}
	late := time.NewTimer(delay)
	defer late.Stop()
	for {
		select {
		case <-r.group.done:
			return true
		case <-ctx.Done():
			return false
		case <-late.C:
		}
		now, silent := time.Now(), !time.Now().Before(deadline)
		for i := range r.calls {
			c := &r.calls[i]
			silent = !c.completed.Load() && c.endpoint.directReadCooldown.startIfUnresponsive(now) || silent
		}
		if r.group.remaining.Load() > 0 && (silent || r.client.retryBudget.hasHeadroom() &&
			r.client.hedges.trySpendToken()) {
			return false
		}
		late.Reset(min(unresponsiveAfter, deadline.Sub(now)))
	}
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// hasExpiredVersion reports whether a returned version has expired according to latest, the most
// advanced clock among the owners. A server-side coordinator applies the same rule.
func hasExpiredVersion(item *pb.GetResponse, latest causal.HLC) bool {
	for _, v := range item.GetVersions() {
		if v.GetExpiresAtMs() > 0 && v.GetExpiresAtMs() <= latest.Millis() {
			return true
		}
	}
	return false
}

// replyOrStartCooldown returns the reply to a completed call, or nil if the node could not serve
// the read. Some errors also start a cooldown, during which the Client sends that node no
// client-coordinated reads.
func (c *directReadCall) replyOrStartCooldown(r *directRead) *pb.OwnReply {
	reply, err := c.result()
	direct := reply.GetOwn()
	if err == nil && len(direct.GetDigest()) == len(causal.Digest{}) && (c.digestOnly || direct.GetItem() != nil) {
		c.endpoint.directReadCooldown.lastReplyNanos.Store(c.endedAt.UnixNano())
		return direct
	}
	now, failure := time.Now(), newError("", "", status.Convert(err))
	if errors.Is(err, errRetryAsUnaryGet) {
		failure = newError("", "", status.FromProto(c.reply.GetError()))
	}
	switch {
	case errors.Is(err, errUseUnary):
	case failure.Reason == reasonValueTooLarge:
		c.endpoint.mux.unaryGetUntilByBucket.Store(r.bucket, now.Add(largeValuesUnaryDuration))
	case errors.Is(err, errRetryAsUnaryGet):
		if failure.Code != codes.DeadlineExceeded && failure.Reason != reasonTransactionConflict {
			c.endpoint.directReadCooldown.start(now, rejectionCooldown)
			r.client.discovery.requestRefresh()
		}
	case err == nil, failure.Code == codes.InvalidArgument: // the node is too old for these reads
		c.endpoint.directReadCooldown.start(now, unaryFallbackDuration)
	case failure.Reason == reasonOverloaded: // other owners may be less loaded
		c.endpoint.directReadCooldown.start(now, rejectionCooldown)
		r.limiterOutcome = adaptive.Shed
	case failedAttempt{err: failure, maybeSent: true}.retryActionFor(kindRead) == retryNextNode:
		c.endpoint.markFailed(now)
	}
	return nil
}
