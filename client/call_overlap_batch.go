package client

import (
	"slices"

	"google.golang.org/grpc/status"
)

// batchOfAttempt is implemented by batchAnswer, whose items each have their own outcome.
type batchOfAttempt[T any] interface {
	hasItemError() bool
	hasRetryableError(p *retryState) bool
	mergeEarlier(p *retryState, earlier T) T
}

// hasOnlyFinalErrors reports whether reply answers a batch of which some items have failed, and none can be retried.
func hasOnlyFinalErrors[T any](p *retryState, reply T) bool {
	batch, ok := any(reply).(batchOfAttempt[T])
	return ok && batch.hasItemError() && !batch.hasRetryableError(p)
}

func (a batchAnswer[R]) hasRetryableError(p *retryState) bool {
	return slices.ContainsFunc(a.replies, func(r batchReply[R]) bool {
		return r.err != nil && a.itemFailure(p, r).retryActionFor(p.call.retrySafety) != noRetry
	})
}

// mergeEarlier adds the answer to an overlapping attempt with the same items. For each item, a success takes
// precedence over an unknown outcome, and that over a rejection.
func (a batchAnswer[R]) mergeEarlier(p *retryState, earlier batchAnswer[R]) batchAnswer[R] {
	for i, r := range earlier.replies {
		if a.replies[i].err != nil && (r.err == nil || p.mayHaveTakenEffect(earlier.itemFailure(p, r))) {
			a.replies[i] = r
		}
	}
	return a
}

func (a batchAnswer[R]) itemFailure(p *retryState, r batchReply[R]) failedAttempt {
	return failedAttempt{err: newError(p.call.opName, a.addr, status.FromProto(r.err)), maybeSent: true}
}
