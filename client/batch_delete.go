package client

import (
	"context"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/starling-db/starling/internal/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// keysPerDeleteChunk is the size of the chunks into which BatchDelete splits its keys. The call's
// timeout applies to each chunk separately. Chunks are small, so that a timeout chosen for a single
// delete is also enough for a chunk.
const keysPerDeleteChunk = 256

// BatchDelete deletes any number of items independently and returns their outcomes in the same
// order as keys. It supports the options of [Client.Delete], except [InSession]. [Timeout] applies
// separately to each group of up to 256 keys, not to the whole call. A condition, [WithFence],
// [WithContext] or [WithRequestID] requires one request per item.
func (c *Client) BatchDelete(ctx context.Context, bucket string, keys []Key, opts ...CallOption) []PutOutcome {
	o := deleteOptions.parse(opts)
	if o.isConditional() || !o.requestID.IsZero() || !o.causalContext.IsZero() || o.validateWrite() != nil {
		return writeConcurrently(len(keys), func(i int) (*Written, error) {
			// BatchDelete does not support InSession. Reject it here, because Delete would accept
			// it.
			if o.session != nil {
				return nil, o.optionErr.withOp("delete")
			}
			return c.Delete(ctx, bucket, keys[i], opts...)
		})
	}
	outcomes := make([]PutOutcome, len(keys))
	slots := make(chan struct{}, maxParallelBatches/2) // each chunk sends several requests
	var wg sync.WaitGroup
	for from := 0; from < len(keys); from += keysPerDeleteChunk {
		to := min(from+keysPerDeleteChunk, len(keys))
		slots <- struct{}{}
		wg.Go(func() {
			deleteChunk(ctx, c, bucket, keys[from:to], &o, outcomes[from:to])
			<-slots
		})
	}
	wg.Wait()
	return outcomes
}

// deleteChunk deletes keys with batch requests. Statistics and traces show one delete per key.
func deleteChunk(ctx context.Context, c *Client, bucket string, keys []Key, o *callOptions, outcomes []PutOutcome) {
	op := callSpec{
		opName: "delete", retrySafety: kindIdempotentWrite, timeout: o.timeout,
		target: routeTarget{bucket: bucket, level: o.writeLevel()},
	}
	ids, work := make([]RequestID, len(keys)), make([]batchItem, 0, len(keys))
	for i, key := range keys {
		traceCtx, observer := c.metrics.observeCall(ctx, &op, &c.opts.tracer)
		defer func() { observer.end(traceCtx, outcomes[i].Err) }()
		if ids[i], outcomes[i].Err = c.requestIDs.generate(); outcomes[i].Err == nil {
			work = append(work, batchItem{
				index: i, partitionKey: key.Partition, requestBytes: len(key.Partition) + len(key.Sort) + 32,
				attempt: pb.Attempt_ATTEMPT_FIRST,
			})
		}
	}
	send := func(
		ctx context.Context, e *endpoint, batch []batchItem, opts ...grpc.CallOption,
	) ([]batchReply[*pb.DeleteResponse], error) {
		request := &pb.BatchDeleteRequest{Bucket: bucket, Options: o.writeOptionsProto(c.opts.datacenter)}
		for _, w := range batch {
			item := &pb.BatchDeleteItem{Key: keys[w.index].proto(), RequestId: ids[w.index][:], Attempt: w.attempt}
			request.Items = append(request.Items, item)
		}
		return e.sendBatchDelete(ctx, request, !c.isGateway, opts...)
	}
	runWriteBatch(ctx, c, op, work, ids, outcomes, send, func(id RequestID, r *pb.DeleteResponse) *Written {
		return writtenFromProto(id, r)
	})
}

// sendBatchDelete sends one attempt of a batch of deletes. It falls back to one RPC per key in two
// cases:
//   - The node runs a release without KV.BatchDelete.
//   - splitDenied is set and the node returns PermissionDenied. One forbidden key makes the node
//     deny the whole batch, so separate RPCs let the permitted deletes succeed.
func (e *endpoint) sendBatchDelete(
	ctx context.Context, r *pb.BatchDeleteRequest, splitDenied bool, opts ...grpc.CallOption,
) ([]batchReply[*pb.DeleteResponse], error) {
	reply, err := e.kv.BatchDelete(ctx, r, opts...)
	if code := status.Code(err); code != codes.Unimplemented && (code != codes.PermissionDenied || !splitDenied) {
		return toBatchReplies(reply.GetResults(), (*pb.BatchDeleteResult).GetOk, (*pb.BatchDeleteResult).GetError), err
	}
	replies := make([]batchReply[*pb.DeleteResponse], len(r.GetItems()))
	workers.ParallelFor(len(replies), func(i int) {
		item := r.GetItems()[i]
		response, err := e.sendDelete(ctx, &pb.DeleteRequest{
			Bucket: r.GetBucket(), Key: item.GetKey(), RequestId: item.GetRequestId(), Options: r.GetOptions(),
			Attempt: item.GetAttempt(),
		})
		if replies[i].response = response; err != nil {
			replies[i].err = status.Convert(err).Proto()
		}
	})
	return replies, nil
}
