package client

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// Writes of items in linear buckets can have a condition. If it does not hold the write changes nothing, and its error matches ErrPrecondition: it has the
// value that is there, so that the caller can go on without a read. A deleted or expired value is absent. A write has one condition at most.

// IfAbsent makes a write take effect only if the item has no value.
func IfAbsent() CallOption { return onlyIf(&pb.Condition{Is: &pb.Condition_Absent{Absent: true}}) }

// IfPresent makes a write take effect only if the item has a value.
func IfPresent() CallOption { return onlyIf(&pb.Condition{Is: &pb.Condition_Present{Present: true}}) }

// IfVersion makes a write take effect only if the value of the item is the one that d identifies: Written.Dot, or Version.Dot of a read.
func IfVersion(d Dot) CallOption {
	return onlyIf(&pb.Condition{Is: &pb.Condition_Version{Version: &pb.Dot{Actor: uint64(d.Actor), Hlc: uint64(d.HLC)}}})
}

// IfValue makes a write take effect only if the item has this value.
func IfValue(value []byte) CallOption {
	return onlyIf(&pb.Condition{Is: &pb.Condition_Value{Value: value}})
}

// IfAtLeast makes a write take effect only if the value of the item is a whole number, and not lower than n. An absent item counts as 0.
func IfAtLeast(n int64) CallOption {
	return onlyIf(&pb.Condition{Is: &pb.Condition_AtLeast{AtLeast: n}})
}

func onlyIf(c *pb.Condition) CallOption {
	return func(o *callOptions) {
		if o.condition != nil {
			o.refused = refuse(reasonInvalidArgument, "the call has two conditions: use one")
		}
		o.condition = c
	}
}

// WithFence makes a write take effect only if the item was not written with a higher token. The item keeps the token. Use the token of the lease under which
// the program works: then a program that has lost the lease, and does not know it yet, can't undo what the next holder has written. The error matches
// ErrStaleToken.
//
// An item that was deleted or has expired loses its token when it is purged, after about 20 minutes
// by default. To keep rejecting earlier holders, overwrite the item instead, without a TTL.
func WithFence(token uint64) CallOption { return func(o *callOptions) { o.fence = token } }

// Added is the result of an Add.
type Added struct {
	// Number is the sum. It is 0 if the client or the coordinator retried (Written.Repeated), and
	// the item has since been written again or has expired: then Written.Dot is zero.
	Number int64
	*Written
}

// Add adds n, which may be negative, to the number that an item in a linear bucket has. The value is decimal text of a whole number with 64 bits; an absent
// item counts as 0. However many clients add at the same time, each addition counts once. Options: as for Put, with IfAtLeast and the other conditions.
func (c *Client) Add(ctx context.Context, bucket string, key Key, n int64, opts ...CallOption) (*Added, error) {
	o := putOptions.parse(opts)
	reply, written, err := c.change(ctx, "add", bucket, key, &o, &pb.ChangeRequest{Action: &pb.ChangeRequest_Add{Add: n}, Ttl: o.ttl})
	if err != nil {
		return nil, err
	}
	return &Added{Number: reply.GetNumber(), Written: written}, nil
}

// changes reports whether a write needs a linear bucket.
func (o *callOptions) changes() bool { return o.condition != nil || o.fence != 0 }

// change has one item of a linear bucket changed. The request says how.
func (c *Client) change(ctx context.Context, name, bucket string, key Key, o *callOptions, request *pb.ChangeRequest) (*pb.ChangeResponse, *Written, error) {
	op := writeCall(name, bucket, key, len(request.GetPut()), o)
	if !o.context.IsZero() && o.context != allThere {
		if o.condition != nil {
			op.refused = refuse(reasonInvalidArgument, "a context is a condition, too: use one of the two")
		}
		o.condition = &pb.Condition{Is: &pb.Condition_Context{Context: o.context.Bytes()}}
	}
	op.refused = cmp.Or(op.refused, refuseTTL(o.ttl))
	id, err := c.requestID(o)
	if err != nil {
		return nil, nil, err
	}
	op.requestID = id
	request.Bucket, request.Key, request.Condition, request.Fence = bucket, key.proto(), o.condition, o.fence
	request.RequestId, request.Options, request.Again = id[:], o.write(c.datacenter), op.repeated
	reply, err := invoke(ctx, c, op, func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.ChangeResponse, error) {
		defer func() { request.Again = true }() // the next try can't know what became of this one
		return send(ctx, e, kindOfChange, request, (*pb.SessionReply).GetChange, e.kv.Change, opts)
	})
	if err != nil {
		return nil, nil, unsupportedChange(err)
	}
	if reply.GetRefused() != 0 {
		return nil, nil, refusedChange(name, id, reply)
	}
	c.clock.wrote(reply.GetDot())
	return reply, &Written{
		Dot: dotFromProto(reply.GetDot()), RequestID: id, Context: ContextFromBytes(reply.GetContext()), Acknowledged: int(reply.GetAcknowledged()),
		Versions: 1, Expires: timeFromProto(reply.GetExpiresAtMs()), Repeated: reply.GetRepeated(), Explain: explainFromProto(reply.GetExplain()),
		clockOffset: milliseconds(int64(reply.GetClockOffsetMs())),
	}, nil
}

// unknownCall is how nodes of earlier releases reject a call that they don't know.
const unknownCall = "does not know this kind of call"

func unsupportedChange(err error) error {
	e, ok := errors.AsType[*Error](err)
	if ok && (e.Code == codes.Unimplemented || e.Reason == reasonInvalidArgument && strings.Contains(e.Message, unknownCall)) {
		e.Message, e.matches = "the node's version does not support conditional writes: upgrade the node", []error{ErrUnsupported}
	}
	return err
}

// refusedChange is the error of a change that was refused, and did nothing.
func refusedChange(name string, id RequestID, reply *pb.ChangeResponse) *Error {
	reason := reply.GetRefused().String()[len("REASON_"):]
	e := &Error{Op: name, Reason: reason, Code: codes.FailedPrecondition, Message: reply.GetMessage(), RequestID: id, Tries: 1, matches: sentinels[reason]}
	if reply.GetRepeated() {
		e.Metadata = map[string]string{"repeated": "true"}
	}
	if v := reply.GetPresent(); v != nil {
		e.Present = &versionsFromProto([]*pb.Version{v})[0]
		if e.Present.Value == nil && !reply.GetPresentCut() {
			e.Present.Value = []byte{}
		}
	}
	return e
}

// ClockOffset is how far the clocks of two nodes may differ, as the node that did a conditional write says. It is 0 for other writes. A value with a time to
// live may be gone for some nodes twice that earlier than for others.
func (w *Written) ClockOffset() time.Duration { return w.clockOffset }
