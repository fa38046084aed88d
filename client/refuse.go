package client

import (
	"cmp"
	"fmt"

	"google.golang.org/grpc/codes"

	"github.com/starling-db/starling/causal"
	pb "github.com/starling-db/starling/proto/starling/v1"
	"github.com/starling-db/starling/ring"
)

// This file validates the arguments of options: a value is rejected only if every node would reject
// it. support.go decides which options a call supports.

// refuse makes the error of a call that has such an option. reason is the one that nodes give.
func refuse(reason, format string, args ...any) *Error {
	return &Error{Code: codes.InvalidArgument, Reason: reason, Message: fmt.Sprintf(format, args...), matches: sentinels[reason]}
}

// refusal is the error of a call with the name op.
func (e *Error) refusal(op string) *Error {
	named := *e // a query returns it for each iteration
	named.Op = op
	return &named
}

// check refuses options of Open. Its errors match ErrInvalidArgument.
func (o *options) check() error {
	switch {
	case o.timeout <= 0:
		return fmt.Errorf("open: DefaultCallTimeout(%v): use a time above zero, or leave the option out for %v: %w",
			o.timeout, DefaultTimeout, ErrInvalidArgument)
	case o.refresh <= 0:
		return fmt.Errorf("open: RefreshEvery(%v): use a time above zero, or leave the option out for %v: %w",
			o.refresh, DefaultRefresh, ErrInvalidArgument)
	case o.credential != nil && o.tls == nil:
		return fmt.Errorf("open: WithToken and WithLogin need WithTLS: others could read the token: %w", ErrInvalidArgument)
	}
	return nil
}

// refusedRead is the error of a read with these options, nil if they may work.
func (o *callOptions) refusedRead() *Error {
	if o.refused != nil {
		return o.refused
	}
	return refuseLevel("R", o.r)
}

// refusedWrite is the error of a put or a delete with these options, nil if they may work.
func (o *callOptions) refusedWrite() *Error {
	if o.refused != nil {
		return o.refused
	}
	return cmp.Or(refuseLevel("W", o.w), refuseLevel("R", o.r))
}

// refuseLevel refuses numbers of replicas that no bucket has. name is the option that sets the level for one kind of call.
func refuseLevel(name string, l Level) *Error {
	if l <= ring.MaxReplicas && l > invalidLevel {
		return nil
	}
	return refuse(reasonInvalidConsistency,
		"%s or Consistency: no bucket can meet the level %v: use a number of replicas from 1 to %d, or a level by name", name, l, ring.MaxReplicas)
}

// refuseTTL refuses times that no value may live.
func refuseTTL(t *pb.TimeToLive) *Error {
	if initial, ok := t.GetKeep().GetInitial().(*pb.KeepTimeToLive_Ms); ok {
		t = &pb.TimeToLive{Kind: &pb.TimeToLive_Ms{Ms: initial.Ms}}
	}
	ms, ok := t.GetKind().(*pb.TimeToLive_Ms)
	if !ok || causal.CheckTTL(ms.Ms) {
		return nil
	}
	return refuse(reasonInvalidArgument, "TTL: a value can't live for %d ms: use a time from 1 ms to 36,500 days, or none", ms.Ms)
}

// refuseRequestID refuses ids that did not come from NewRequestID, or any other source of UUIDv7s. The zero id means none.
func refuseRequestID(id RequestID) *Error {
	if id.IsZero() {
		return nil
	}
	if _, err := causal.ParseRequestID(id[:]); err != nil {
		return refuse(reasonInvalidArgument, "WithRequestID: %v is no UUIDv7: use an id from NewRequestID", id)
	}
	return nil
}
