package client

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"

	pb "github.com/starling-db/starling/proto/starling/v1"
)

// waitRound bounds one request of WaitChange. The first node that is asked has half of that, and then another one is asked.
const waitRound = 30 * time.Second

// replyMargin is more than the time before the deadline at which nodes answer.
const replyMargin = 100 * time.Millisecond

// WaitChange waits until an item in a linear bucket is not as the program knows it, and returns the value that is there. It returns nil if the item is
// absent: it was deleted, or its value has expired. known identifies the write whose value the program knows: Written.Dot, or Version.Dot of a read. The zero
// Dot says that the item was absent. A value of more than 64 KiB is left out: Version.Value is nil.
//
// The call returns as soon as the item changes; of several changes in a short time it may see only the last one. It costs the nodes almost nothing while it
// waits, and it waits until ctx ends. Each call that waits takes one of the 1,000 streams of the connection to its node.
// If that node stops responding, the call moves to another one after 1.2 s.
// Options: Timeout, which limits the whole wait. Sloppy and Strict are accepted, since only owners answer.
func (c *Client) WaitChange(ctx context.Context, bucket string, key Key, known Dot, opts ...CallOption) (*Version, error) {
	o := (optTimeout | optMode).parse(opts)
	if o.timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.timeout)
		defer cancel()
	}
	request := &pb.WaitChangeRequest{Bucket: bucket, Key: key.proto()}
	if known != (Dot{}) {
		request.Known = &pb.Dot{Actor: uint64(known.Actor), Hlc: uint64(known.HLC)}
	}
	op := call{op: "wait for a change", to: target{bucket: bucket, partition: key.Partition, spread: true}, timeout: waitRound, refused: o.refused}
	maxSilence := initialSilence
	for {
		reply, silent, err := c.pollChange(ctx, op, request, maxSilence)
		if silent != nil { // the limit grows, in case all nodes are merely slow
			silent.failed(time.Now())
			op.to.last, maxSilence = silent.addr, 2*maxSilence
			continue
		}
		maxSilence = initialSilence
		switch {
		case err != nil:
			return nil, unsupportedChange(err)
		case reply.GetPresent() != nil:
			v := versionsFromProto([]*pb.Version{reply.GetPresent()})[0]
			if v.Value == nil && !reply.GetPresentCut() {
				v.Value = []byte{}
			}
			return &v, nil
		case reply.GetChanged():
			return nil, nil
		}
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) < replyMargin {
			<-ctx.Done() // nodes answer a little earlier: to ask again would be in vain
			return nil, contextError(ctx, op.op)
		}
	}
}

// pollChange makes one long poll. If its node stops responding, pollChange returns that node and no
// error: all waiters move at once, which must not exhaust the retry budget.
func (c *Client) pollChange(ctx context.Context, op call, request *pb.WaitChangeRequest, maxSilence time.Duration,
) (reply *pb.WaitChangeResponse, silent *endpoint, err error) {
	reply, err = invoke(ctx, c, op,
		func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (reply *pb.WaitChangeResponse, err error) {
			err = e.whileResponsive(ctx, maxSilence, func(ctx context.Context) (err error) {
				reply, err = e.kv.WaitChange(ctx, request, opts...)
				return err
			})
			if errors.Is(err, errSilent) {
				silent, err = e, nil
			}
			return reply, err
		})
	return reply, silent, err
}
