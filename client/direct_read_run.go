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
	r.outcome = adaptive.Failed
	deadline = earliest(deadline, start.Add(baseAttemptTimeout)) // fall back no later than this
	for i := range r.calls {
		c := &r.calls[i]
		c.deadline = deadline
		c.to.session.addTraceparent(ctx, &c.sessionCall)
		if c.to.session.submit(&c.sessionCall) != nil {
			r.abandon()
			return nil
		}
	}
	late := !r.wait(ctx, start, deadline)
	var item *pb.GetResponse
	var digest []byte
	var latest causal.HLC
	agreed := true
	for i := range r.calls {
		c := &r.calls[i]
		if !c.completed.Load() {
			if agreed = false; late && ctx.Err() == nil {
				r.lateAddr = c.to.addr
				c.to.recordRead(time.Since(start), r.client.pool) // a lower bound on the latency
			}
			continue
		}
		direct := c.parseReply(r)
		if direct == nil {
			agreed = false
			continue
		}
		c.to.recordRead(c.endedAt.Sub(start), r.client.pool)
		if i == 0 {
			item, digest = direct.GetItem(), direct.GetDigest()
		}
		agreed = agreed && bytes.Equal(direct.GetDigest(), digest)
		latest = max(latest, causal.HLC(direct.GetHlc()))
	}
	if !agreed || expired(item, latest) {
		r.abandon()
		return nil
	}
	r.outcome = adaptive.Done
	return item
}

// abandon cancels the requests in flight.
func (r *directRead) abandon() {
	for i := range r.calls {
		r.calls[i].to.session.abandon(&r.calls[i].sessionCall) // a no-op for completed calls
	}
}

// wait blocks until all owners have responded or one has failed. It returns false if an owner is
// late or ctx is done. Giving up leads to a server-coordinated get, which only adds load if all
// nodes are slow. wait therefore gives up on a late owner only if that owner is unresponsive or the
// budget for hedged reads allows another request.
func (r *directRead) wait(ctx context.Context, start, deadline time.Time) bool {
	delay := r.client.hedges.hedgeDelay(r.client.pool, start)
	if delay == 0 {
		delay = defaultDirectReadDelay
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
			silent = !c.completed.Load() && c.to.directCooldown.checkSilent(now) || silent
		}
		if r.group.remaining.Load() > 0 && (silent || r.client.budget.hasHeadroom() && r.client.hedges.tryWithdraw()) {
			return false
		}
		late.Reset(min(silenceThreshold, deadline.Sub(now)))
	}
}

func earliest(a, b time.Time) time.Time {
	if a.Before(b) {
		return a
	}
	return b
}

// expired reports whether a returned version has expired according to latest, the most advanced
// clock among the owners. A server-side coordinator applies the same rule.
func expired(item *pb.GetResponse, latest causal.HLC) bool {
	for _, v := range item.GetVersions() {
		if v.GetExpiresAtMs() > 0 && v.GetExpiresAtMs() <= latest.Millis() {
			return true
		}
	}
	return false
}

// parseReply returns the reply to a completed call. If the node could not serve the read, it
// returns nil. Depending on the error, it then also makes client-coordinated reads skip that node
// for a while.
func (c *directReadCall) parseReply(r *directRead) *pb.OwnReply {
	reply, err := c.outcome()
	direct := reply.GetOwn()
	if err == nil && len(direct.GetDigest()) == len(causal.Digest{}) && (c.digestOnly || direct.GetItem() != nil) {
		c.to.directCooldown.lastReply.Store(c.endedAt.UnixNano())
		return direct
	}
	now, failure := time.Now(), newError("", "", status.Convert(err))
	if errors.Is(err, errLargeReply) {
		failure = newError("", "", status.FromProto(c.reply.GetError()))
	}
	switch {
	case errors.Is(err, errUseUnary):
	case failure.Reason == reasonValueTooLarge:
		c.to.session.largeUntil.Store(r.bucket, now.Add(largeReplyDuration))
	case errors.Is(err, errLargeReply):
		if failure.Code != codes.DeadlineExceeded {
			c.to.directCooldown.start(now, rejectionCooldown)
			r.client.discovery.requestRefresh()
		}
	case err == nil, failure.Code == codes.InvalidArgument: // an older node that lacks this call
		c.to.directCooldown.start(now, unaryFallbackDuration)
	case failure.Reason == reasonOverloaded: // other owners may be less loaded
		c.to.directCooldown.start(now, rejectionCooldown)
		r.outcome = adaptive.Shed
	case attempt{err: failure, sent: true}.classify(kindRead) == retryNextNode:
		c.to.markFailed(now)
	}
	return nil
}
