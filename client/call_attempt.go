package client

import (
	"context"

	"google.golang.org/protobuf/proto"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Attempt says whether a request ID that the caller supplies was sent before. See [WithAttempt].
type Attempt uint8

const (
	// FirstAttempt means that the request ID is new, or that all earlier calls with it were rejected.
	FirstAttempt = Attempt(pb.Attempt_ATTEMPT_FIRST)
	// RetryAttempt means that an earlier call with the request ID may have taken effect.
	RetryAttempt = Attempt(pb.Attempt_ATTEMPT_RETRY)
)

// WithAttempt says whether the ID in [WithRequestID], or each [PutItem.RequestID] that is set, was sent
// before. Use it with every such ID, so that no delayed attempt can undo a later write.
//
// It matters for the writes that could: those ordered by timestamp, and sets and deletes without a context. With
// RetryAttempt, such a write returns only when the attempts of the earlier call have expired, which takes about
// one second. Without this option, it takes one more round trip, and can fail with [ErrTooOld] while nodes are down.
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

// writeIdentity is the request ID of a single write. promiseAttempt sets the time in a generated ID.
type writeIdentity struct {
	id      RequestID
	promise promise
}

// attemptHistory tells an attempt about the earlier attempts of its call. It is in the attempt's context.
type attemptHistory struct {
	isRepeat     bool // an attempt has preceded this one
	maybeApplied bool // an earlier attempt is open or may have taken effect
	isHedge      bool // the attempt is a hedged read
	// expiresMillis is the expiry to send, or 0 for none.
	expiresMillis int64
	// open lists the earlier attempts that were open when this one began.
	open []*attemptStatus
}

type attemptHistoryKey struct{}

func historyOf(ctx context.Context) attemptHistory {
	h, _ := ctx.Value(attemptHistoryKey{}).(attemptHistory)
	return h
}

// declareRetry returns the request that the attempt with the context ctx must send. A retry gets a copy, because
// an earlier attempt may still be reading request.
func declareRetry[R proto.Message](ctx context.Context, request R) R {
	h := historyOf(ctx)
	if !h.isRepeat {
		return request
	}
	request = proto.CloneOf(request)
	switch r := any(request).(type) {
	case *pb.PutRequest:
		r.Attempt, r.Options.ExpiresMs = h.declare(r.Attempt), h.expiresMillis
	case *pb.DeleteRequest:
		r.Attempt, r.Options.ExpiresMs = h.declare(r.Attempt), h.expiresMillis
	case *pb.ChangeRequest:
		r.Again = true
	case *pb.TouchRequest:
		r.Again, r.Options.ExpiresMs = true, h.expiresMillis
	case *pb.TransactRequest:
		r.Again = true
	}
	return request
}

// attemptOptions returns the wire options of the attempt with the context ctx, for a request that each attempt rebuilds.
func (o *callOptions) attemptOptions(ctx context.Context, datacenter string) *pb.WriteOptions {
	options := o.writeOptionsProto(datacenter)
	options.ExpiresMs = historyOf(ctx).expiresMillis
	return options
}

// declare returns the attempt field of a write that initially had the given one.
func (h attemptHistory) declare(initial pb.Attempt) pb.Attempt {
	if h.maybeApplied {
		return pb.Attempt_ATTEMPT_RETRY
	}
	return initial
}
