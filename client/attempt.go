package client

import pb "github.com/starling-db/starling/proto/starling/v1"

// Attempt says whether a request ID that the caller supplies was sent before. See [WithAttempt].
type Attempt uint8

const (
	// FirstAttempt means that the request ID is new, or that all earlier calls with it were rejected.
	FirstAttempt = Attempt(pb.Attempt_ATTEMPT_FIRST)
	// RetryAttempt means that an earlier call with the request ID may have taken effect.
	RetryAttempt = Attempt(pb.Attempt_ATTEMPT_RETRY)
)

// WithAttempt says whether the ID in [WithRequestID], or each [PutItem.RequestID] that is set, was sent
// before. A retry takes one more round trip, which ensures that no other attempt can undo a later write.
// Without this option, nodes assume a retry if the ID is more than 50 ms old, or 1 s in a batch.
// With FirstAttempt, [ErrTooOld] is a rejection unless the error also matches [ErrOutcomeUnknown].
//
// The client marks its own retries, so calls that let it generate the ID do not need this option.
func WithAttempt(a Attempt) CallOption { return func(o *callOptions) { o.attempt = a } }

// validateAttempt checks WithAttempt against the presence of a request ID.
func (o *callOptions) validateAttempt(hasRequestID bool) *Error {
	switch {
	case o.attempt > RetryAttempt:
		return invalidOptionError(reasonInvalidArgument, "invalid attempt %d: must be FirstAttempt or RetryAttempt", o.attempt)
	case o.attempt == RetryAttempt && !hasRequestID:
		return invalidOptionError(reasonInvalidArgument, "a retry needs the request ID of its first attempt")
	}
	return nil
}

// initialAttempt returns what the first request of a call says about a request ID, which is zero unless the
// caller has supplied it.
func (o *callOptions) initialAttempt(supplied RequestID) pb.Attempt {
	if supplied.IsZero() {
		return pb.Attempt_ATTEMPT_FIRST
	}
	return pb.Attempt(o.attempt)
}

// writeIdentity is the request ID of a single write, and what its next request says about it.
type writeIdentity struct {
	id      RequestID
	attempt pb.Attempt
	clock   *serverClock // set while id is generated and unsent
	// numRejectedIDs counts the call's earlier IDs, which nodes have rejected as too old.
	numRejectedIDs int
}

// beginAttempt returns the attempt field of a request that is about to be sent. It dates a new ID, because nodes
// would take the wait for a concurrency slot for a delay in which a retry may have overtaken the request.
func (w *writeIdentity) beginAttempt() pb.Attempt {
	if w.clock != nil {
		w.id, w.clock = w.id.WithMillis(w.clock.nowMillis()), nil
	}
	return w.attempt
}
