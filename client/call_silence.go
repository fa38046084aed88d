package client

import (
	"context"
	"time"

	"github.com/starling-db/starling/internal/base/workers"
	"github.com/starling-db/starling/internal/protocol/callopts"
)

const (
	// minSilenceLimit keeps a call that is about to time out from sending a series of attempts.
	minSilenceLimit = 50 * time.Millisecond
	// maxDownloadPause is how long a large reply may pause before its attempt counts as silent.
	maxDownloadPause = time.Second
	// maxPromptDeadline is the longest deadline that is worth reporting early to a node; see wantsPromptRejection.
	maxPromptDeadline = time.Second
)

// planOverlap decides when later attempts may start. It returns the context in which to send this one.
func (a *openAttempt[T]) planOverlap() context.Context {
	p := a.retry
	if !a.history.isHedge && len(a.history.open) == 0 {
		a.hedgeDelay = p.delayBeforeHedge(a.start)
	}
	a.silenceLimit = p.silenceLimit(a.ctx, a.endpoint, a.history)
	if a.silenceLimit == 0 {
		return a.ctx
	}
	if a.hedgeDelay >= a.silenceLimit {
		a.hedgeDelay = 0
	}
	if !a.history.maybeApplied && a.silenceLimit < maxPromptDeadline && p.wantsPromptRejection(a.endpoint, a.start) {
		a.sendCtx = earlyDeadline{a.ctx, a.start.Add(a.silenceLimit)}
		return &a.sendCtx
	}
	return a.ctx
}

// earlyDeadline reports a deadline to the node, but lets the client wait longer for the reply.
type earlyDeadline struct {
	context.Context
	at time.Time
}

func (c *earlyDeadline) Deadline() (time.Time, bool) { return c.at, true }

// silenceLimit returns how long an attempt on e may be silent before the next one starts, or 0 if none may start.
func (p *retryState) silenceLimit(ctx context.Context, e *endpoint, h attemptHistory) time.Duration {
	deadline, ok := ctx.Deadline()
	isInProcess := e.conn == nil // see Through
	if !ok || isInProcess || p.attemptsWithoutProgress >= p.client.opts.maxAttempts ||
		p.call.retrySafety == kindNonIdempotent || p.call.isLongPoll {
		return 0
	}
	remaining := time.Until(deadline)
	// Socket buffers can hide the progress of an upload, and its copies would compete for the same link.
	isCostly := p.call.retrySafety != kindRead && p.movesLargeValue(e) && (len(h.open) > 0 || len(p.route) == 1)
	// When the whole cluster is slow, early retries add load and drain the retry budget. Apply
	// attemptTimeout only while more than half of the budget remains.
	if p.attemptTimeout == 0 || isCostly || !p.client.retryBudget.hasHeadroom() {
		return max(remaining/2, minSilenceLimit)
	}
	limit := p.attemptTimeout + max(p.allowance, p.client.discovery.nodeAllowance(e.addr))
	if !h.isHedge {
		p.attemptTimeout *= 2
	}
	return max(min(limit, remaining/3), minSilenceLimit)
}

// awaitSilence waits until a has been silent for too long and the call may make another attempt. It returns false
// if a ends first, or if no attempt may follow.
func (a *openAttempt[T]) awaitSilence() bool {
	p := a.retry
	deadline, _ := a.ctx.Deadline()
	wait := a.silenceLimit - time.Since(a.start)
	for a.silenceLimit > 0 && p.attemptsWithoutProgress < p.client.opts.maxAttempts && a.sleep(wait) {
		got := a.endpoint.mux.received.advance(&a.received)
		wait = max(time.Until(deadline)/2, minSilenceLimit)
		// Only a large transfer counts as progress, because other calls share the connection. The only sign of
		// an upload is the node's rare flow control frame, so the next look comes much later.
		isLarge := got.bytes > 0 && p.movesLargeValue(a.endpoint)
		if p.call.retrySafety != kindRead && isLarge {
			continue
		}
		isDownloading := p.call.retrySafety == kindRead && (isLarge || got.includesLargeReply())
		if !isDownloading && a.admitOverlap(got) {
			return true
		}
		wait = min(wait, maxDownloadPause)
	}
	return false
}

// admitOverlap applies the retry budget. An attempt on a dead connection has put no load on the cluster, and a
// frozen node can hold more attempts than the budget has tokens.
func (a *openAttempt[T]) admitOverlap(got traffic) bool {
	isDead := got.bytes == 0 && a.endpoint.hasFailed()
	return isDead || callopts.From(a.ctx).Priority || a.retry.client.retryBudget.trySpendToken()
}

// sleep waits for d, and reports whether a is still open.
func (a *openAttempt[T]) sleep(d time.Duration) bool {
	if d > 0 {
		timer := time.NewTimer(d)
		defer timer.Stop()
		select {
		case <-timer.C:
		case <-a.alarm.stopped:
		}
	}
	return !a.hasEnded.Load() && a.ctx.Err() == nil
}

// awaitSilenceOf waits until none of the attempts receives bytes, so that a link carries one copy of a large value.
func awaitSilenceOf(ctx context.Context, attempts []*attemptStatus) {
	for _, a := range attempts {
		meter := &a.endpoint.mux.received
		last := meter.read()
		for wait := minAttemptTimeout; !a.hasEnded.Load() && workers.Sleep(ctx, wait); wait = maxDownloadPause {
			if meter.advance(&last).bytes == 0 {
				break
			}
		}
	}
}
