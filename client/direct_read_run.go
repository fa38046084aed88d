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
	"github.com/starling-db/starling/internal/protocol/leafhash"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// run performs the read, with a second round for the owners whose leaf hashes did not confirm the item.
// It returns nil if the caller must fall back to a server-coordinated get.
func (r *directRead) run(ctx context.Context, start, deadline time.Time, leaves *leafhash.Breaker) *pb.GetResponse {
	unconfirmed, ok := r.runRound(ctx, start, deadline, leaves)
	if ok && len(unconfirmed) > 0 {
		// The streams may still refer to the first round's calls, so the second round has its own.
		second := &directRead{client: r.client, bucket: r.bucket, request: r.request, value: r.value}
		second.request.WantsLeafHash = false
		second.prepareCalls(unconfirmed)
		unconfirmed, ok = second.runRound(ctx, time.Now(), deadline, leaves)
		r.limiterOutcome, r.lateOwnerAddr = second.limiterOutcome, second.lateOwnerAddr
		r.latestOwnerClock = max(r.latestOwnerClock, second.latestOwnerClock)
	}
	if !ok || len(unconfirmed) > 0 || hasExpiredVersion(r.value.GetItem(), r.latestOwnerClock) {
		return nil
	}
	r.limiterOutcome = adaptive.Done
	return r.value.GetItem()
}

// runRound sends the calls and compares the replies. ok is false if an owner failed or has another digest.
func (r *directRead) runRound(
	ctx context.Context, start, deadline time.Time, leaves *leafhash.Breaker,
) (unconfirmed []ownerCandidate, ok bool) {
	r.limiterOutcome = adaptive.Failed
	// Limit the wait, so that there is time left for a server-coordinated get.
	deadline = start.Add(min(deadline.Sub(start)/3, baseAttemptTimeout))
	for i := range r.calls {
		c := &r.calls[i]
		c.deadline = deadline
		c.endpoint.mux.addTraceparent(ctx, &c.sessionCall)
		if c.endpoint.mux.submit(&c.sessionCall) != nil {
			r.cancelCalls()
			return nil, false
		}
	}
	late := !r.wait(ctx, start, deadline)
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
		r.latestOwnerClock = max(r.latestOwnerClock, causal.HLC(direct.GetHlc()))
		switch {
		case !c.digestOnly:
			r.value = direct
		case len(direct.GetDigest()) > 0:
			digestsMatch = digestsMatch && bytes.Equal(direct.GetDigest(), r.value.GetDigest())
		case r.value != nil:
			confirmed := leafhash.FromBytes(direct.GetLeafHash()).Confirms(leafhash.FromBytes(r.value.GetLeafHash()))
			leaves.Record(r.request.GetBucketId(), confirmed)
			if !confirmed {
				unconfirmed = append(unconfirmed, *c.owner)
			}
		}
	}
	if !digestsMatch {
		r.cancelCalls()
	}
	return unconfirmed, digestsMatch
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
	late := time.NewTimer(min(delay, deadline.Sub(start)))
	defer late.Stop()
	for {
		select {
		case <-r.waiter.done:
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
		if r.waiter.remaining.Load() > 0 && (silent || r.client.retryBudget.hasHeadroom() &&
			r.client.hedges.budget.TrySpend()) {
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
	hasDigest := len(direct.GetDigest()) == len(causal.Digest{})
	hasLeafHash := !leafhash.FromBytes(direct.GetLeafHash()).IsZero()
	if err == nil && (hasDigest && direct.GetItem() != nil || c.digestOnly && (hasDigest || hasLeafHash)) {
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
	case failure.Reason == reasonOverloaded: // other owners may be less loaded
		c.endpoint.directReadCooldown.start(now, rejectionCooldown)
		r.limiterOutcome = adaptive.Shed
	case failedAttempt{err: failure, maybeSent: true}.retryActionFor(kindRead) == retryNextNode:
		c.endpoint.markFailed(now)
	}
	return nil
}
