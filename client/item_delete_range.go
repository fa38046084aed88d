package client

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// itemsPerDeletePage is the number of items for which the promise of a page allows time.
const itemsPerDeletePage = 1000

// RangeDelete selects the items that [Client.DeleteRange] deletes. The zero value selects all items of
// the partition key. A From, To or Prefix that is empty but not nil, such as []byte(""), is probably an
// unset variable, and causes [ErrInvalidArgument].
type RangeDelete struct {
	// From and To are the inclusive bounds on the sort key. A nil bound is unbounded.
	From, To []byte
	// Prefix restricts the delete to sort keys with this prefix.
	Prefix []byte
	// Resume continues the delete that returned this token in [Deleted]. The bucket, the partition key
	// and the fields above must be the same. The token does not expire, and works from any process.
	Resume []byte
	// Progress, if not nil, receives the totals before the first page and after each page but the last.
	// If it returns an error, DeleteRange stops and returns that error.
	Progress func(Deleted) error
}

// Deleted is the progress of a call of [Client.DeleteRange].
type Deleted struct {
	// Items is the number of deleted items. It omits deletes whose response was lost.
	Items int64
	// Spared is the number of items that were found with a later write, which was kept.
	Spared int64
	// Resume continues the delete. It is empty if the delete has finished or has not begun.
	Resume []byte
}

// DeleteRange deletes the items of a partition key in a range of sort keys. It deletes the writes that
// preceded the call and spares later ones, also when it is resumed. To tell them apart, it first waits
// for twice the maximum clock offset, which is one second by default; a write in that time may be
// deleted. In last-write-wins and counter buckets, so may a write that races with its item's deletion.
//
// DeleteRange is not atomic. After an error, some items may be gone; the result is still valid.
//
// Supported options: [R], [W], [Consistency], [Sloppy], [Strict], [WithDurability] and [Timeout] (per
// page). The items are listed with a strict read, by default at a quorum.
func (c *Client) DeleteRange(
	ctx context.Context, bucket string, partition []byte, r RangeDelete, opts ...CallOption,
) (Deleted, error) {
	invalid := cmp.Or(validateFilter("prefix", r.Prefix), validateFilter("from", r.From), validateFilter("to", r.To))
	if invalid != nil {
		return Deleted{Resume: r.Resume}, invalid.withOp("delete range")
	}
	o := rangeDeleteOptions.parse(opts)
	op := newWriteCall("delete range", bucket, Key{Partition: partition}, 0, &o)
	op.attemptTimeout = 0 // a page takes longer than a single write
	total := Deleted{Resume: r.Resume}
	var lostBefore int64
	if len(r.Resume) > 0 && !c.isGateway { // a failed call may have left attempts of the first page unanswered
		lostBefore = c.abandonedUntil.Load()
	}
	for {
		// A gateway's caller may repeat a page, so the expiry in the resume token must apply.
		op.promise = new(c.newPromise(ctx, requestSize{items: itemsPerDeletePage}, c.isGateway, 0))
		op.promise.lostUntil, lostBefore = lostBefore, 0
		resume := total.Resume
		reply, err := invoke(ctx, c, op,
			func(ctx context.Context, e *endpoint, opts ...grpc.CallOption) (*pb.DeleteRangeResponse, error) {
				return e.kv.DeleteRange(ctx, &pb.DeleteRangeRequest{
					Bucket: bucket, PartitionKey: partition, From: r.From, To: r.To, Prefix: r.Prefix,
					ResumeToken: resume, Options: o.attemptOptions(ctx, c.opts.datacenter),
				}, opts...)
			})
		if err != nil {
			return total, err
		}
		total.Items += int64(reply.GetDeleted())
		total.Spared += int64(reply.GetSpared())
		total.Resume = reply.GetResumeToken()
		c.clock.observeWrite(&pb.Dot{Hlc: reply.GetHlc()})
		if len(total.Resume) == 0 {
			return total, nil
		}
		if r.Progress != nil {
			if err := r.Progress(total); err != nil {
				return total, err
			}
		}
		// Waiting here keeps the time out of the node's request latency.
		wait := durationFromMillis(int64(reply.GetWaitMs()))
		if deadline, ok := ctx.Deadline(); ok {
			wait = min(wait, time.Until(deadline)/2)
		}
		workers.Sleep(ctx, wait)
	}
}
