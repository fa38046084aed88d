package client

import (
	"cmp"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// This file validates the values passed to options. The client rejects a value only if every node
// would reject it too, or cannot see the mistake. option_set.go decides which options a call supports.

// invalidOptionError returns the error for an invalid option. reason must be the error reason that
// a node would return for the same mistake.
func invalidOptionError(reason, format string, args ...any) *Error {
	return &Error{
		Code: codes.InvalidArgument, Reason: reason, Message: fmt.Sprintf(format, args...),
		sentinels: sentinelsByReason[reason],
	}
}

// withOp returns a copy of e with Op set to op.
func (e *Error) withOp(op string) *Error {
	clone := *e // copy, because a query reuses e for every iteration
	clone.Op = op
	return &clone
}

// validate validates the options of Open. Its errors match ErrInvalidArgument.
func (o *options) validate() error {
	switch {
	case o.timeout <= 0:
		return fmt.Errorf("open: DefaultCallTimeout(%v): duration must be positive (default %v): %w",
			o.timeout, DefaultTimeout, ErrInvalidArgument)
	case o.refreshInterval <= 0:
		return fmt.Errorf("open: RefreshEvery(%v): duration must be positive (default %v): %w",
			o.refreshInterval, DefaultRefresh, ErrInvalidArgument)
	case o.credential != nil && o.tls == nil:
		return fmt.Errorf(
			"open: WithToken and WithLogin require WithTLS, so that credentials are not sent in plaintext: %w",
			ErrInvalidArgument)
	}
	return nil
}

// validateRead validates the options for a read.
func (o *callOptions) validateRead() *Error {
	if o.optionErr != nil {
		return o.optionErr
	}
	return validateLevel("R", o.r)
}

// validateWrite validates the options for a put or delete.
func (o *callOptions) validateWrite() *Error {
	if o.optionErr != nil {
		return o.optionErr
	}
	return cmp.Or(validateLevel("W", o.w), validateLevel("R", o.r))
}

// validateLevel rejects replica counts that no bucket can satisfy. name is "R" or "W".
func validateLevel(name string, l Level) *Error {
	if l <= ring.MaxPlacedReplicas && l > invalidLevel {
		return nil
	}
	return invalidOptionError(reasonInvalidConsistency,
		"invalid consistency level (%s = %v): must be a replica count from 1 to %d or a named level", name, l,
		ring.MaxPlacedReplicas)
}

// validateTTL rejects a TTL that is out of range.
func validateTTL(t *pb.TimeToLive) *Error {
	if initial, ok := t.GetKeep().GetInitial().(*pb.KeepTimeToLive_Ms); ok {
		t = &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: initial.Ms}}
	}
	ms, ok := t.GetKind().(*pb.TimeToLive_Ms)
	if !ok || causal.IsValidTTL(ms.Ms) {
		return nil
	}
	return invalidOptionError(reasonInvalidArgument, "invalid TTL of %d ms: must be from 1 ms to 36,500 days", ms.Ms)
}

// validateRequestID rejects an ID that is not a UUIDv7. The zero ID means that none was set.
func validateRequestID(id RequestID) *Error {
	if id.IsZero() {
		return nil
	}
	if _, err := causal.ParseRequestID(id[:]); err != nil {
		return invalidOptionError(reasonInvalidArgument,
			"WithRequestID: %v is not a UUIDv7: use an ID from NewRequestID", id)
	}
	return nil
}

// validateFilter rejects a prefix or bound that is present but empty, which would silently widen a
// destructive call or a grant. Only the client can tell an empty prefix from an absent one.
func validateFilter(name string, filter []byte) *Error {
	if filter == nil || len(filter) > 0 {
		return nil
	}
	return invalidOptionError(reasonInvalidArgument, "%q is empty: give it a value, or omit it for no restriction", name)
}
