package kv

import (
	"context"
	"fmt"
	"math/bits"
	"sync"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/coordinator"
	"github.com/starling-db/starling/internal/protocol/callopts"
	"github.com/starling-db/starling/internal/rpcerr"
	"github.com/starling-db/starling/node/admission"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

const (
	// maxBatchReadBytes limits the total size of the items in a BatchGet response. It is half of
	// the client package's maximum message size.
	maxBatchReadBytes = 32 << 20
	// initialItemBytesEstimate is the assumed item size until the first read completes. It is an
	// eighth of maxBatchReadBytes, so eight reads can start at once.
	initialItemBytesEstimate = 4 << 20
)

// BatchGet reads many items concurrently. Each item succeeds or fails independently.
func (s *Service) BatchGet(ctx context.Context, req *pb.BatchGetRequest) (*pb.BatchGetResponse, error) {
	if len(req.GetKeys()) > maxBatchItems {
		return nil, rpcerr.Invalid(pb.Reason_REASON_INVALID_ARGUMENT,
			"too many keys in the batch: %d (maximum %d)", len(req.GetKeys()), maxBatchItems)
	}
	resp := &pb.BatchGetResponse{Results: make([]*pb.BatchGetResult, len(req.GetKeys()))}
	budget := newBatchBudget(batchReadLimit(ctx))
	read := func(i int, get func() (*pb.GetResponse, error)) {
		item, err := budget.readIfFits(get)
		if used := budget.responseSize(); used > admission.LargeMessageBytes &&
			!s.gate.TryReserveMemory(ctx, 1<<bits.Len(uint(used))) {
			budget.markFull() // the memory quota is exhausted; the client requests the remaining keys again
		}
		if err != nil {
			resp.Results[i] = &pb.BatchGetResult{Result: &pb.BatchGetResult_Error{Error: itemStatus(err, s.cluster.Name)}}
		} else {
			resp.Results[i] = &pb.BatchGetResult{Result: &pb.BatchGetResult_Ok{Ok: item}}
		}
	}
	var remaining []int
	for i, item := range s.tryBatchedRead(ctx, req) {
		if item == nil {
			remaining = append(remaining, i)
		} else {
			read(i, func() (*pb.GetResponse, error) { return item, nil })
		}
	}
	budget.resetEstimate() // the batched read skips large items, so the remaining ones may be larger
	// readItem reads key i. It returns true if the item is large and ctx forbids large reads (see
	// admission.WithoutLargeReads).
	readItem := func(ctx context.Context, i int) (tooLarge bool) {
		get := &pb.GetRequest{Bucket: req.GetBucket(), Key: req.GetKeys()[i], Options: req.GetOptions()}
		read(i, func() (*pb.GetResponse, error) {
			item, err := s.Get(ctx, get)
			tooLarge = admission.IsLargeReadRejection(err)
			return item, err
		})
		return tooLarge
	}
	concurrentCtx, isLarge := ctx, make([]bool, len(remaining))
	if s.memory.Limit > 0 {
		concurrentCtx = admission.WithoutLargeReads(ctx)
	}
	s.workers.ParallelFor(len(remaining), func(k int) { isLarge[k] = readItem(concurrentCtx, remaining[k]) })
	for k, i := range remaining {
		if isLarge[k] {
			readItem(ctx, i)
		}
	}
	return resp, nil
}

// tryBatchedRead reads the keys of req with Coordinator.GetBatch. It returns one entry per key, in
// order. A nil entry means that the caller must read that key with Get. If any key is invalid, all
// entries are nil.
func (s *Service) tryBatchedRead(ctx context.Context, req *pb.BatchGetRequest) []*pb.GetResponse {
	keys, out := req.GetKeys(), make([]*pb.GetResponse, len(req.GetKeys()))
	if len(keys) == 0 || req.GetOptions().GetExplain() {
		return out
	}
	first, err := s.parseGet(ctx, &pb.GetRequest{Bucket: req.GetBucket(), Key: keys[0], Options: req.GetOptions()})
	if err != nil {
		return out
	}
	bucket, items := first.bucket, make([]causal.ItemKey, len(keys))
	for i, key := range keys {
		if items[i], err = ParseItemKey(bucket, key); err != nil {
			return out
		}
	}
	results := s.coordinator.GetBatch(ctx, coordinator.GetBatchRequest{
		Bucket: bucket.ID, Group: first.Group, R: first.R, Policy: first.Policy, Items: items, MayHedge: true,
	})
	for i := range results {
		if results[i].OK {
			recordItemRead(ctx, results[i].State)
			get := first
			get.Item, get.errIfAbsent = items[i], s.tables.errIfAbsent(ctx, bucket, items[i])
			// After an error, the entry stays nil, and the single-item path reports the error.
			out[i], _ = s.getResponse(get, &results[i].GetResult, nil)
		}
	}
	return out
}

// batchBudget limits the size of a BatchGet response and, approximately, the memory used while its
// items are read. It assumes that each in-flight read returns an item as large as the largest so
// far, and starts only as many reads as fit in the remaining budget.
type batchBudget struct {
	limitBytes int // maximum total size of the items in the response

	mu            sync.Mutex
	readDone      sync.Cond // broadcast when a read completes or the response is marked full
	readsInFlight int
	usedBytes     int  // size of the items in the response
	maxItemBytes  int  // largest item read so far, or the initial estimate
	hasReadItem   bool // at least one item has been read
	full          bool // the response is full, so no more reads start
}

func newBatchBudget(limit int) *batchBudget {
	r := &batchBudget{limitBytes: limit, maxItemBytes: min(initialItemBytesEstimate, limit)}
	r.readDone.L = &r.mu
	return r
}

// readIfFits calls get once its result is likely to fit in the response. It returns an OVERLOADED error
// if the response is full or the result does not fit.
func (r *batchBudget) readIfFits(get func() (*pb.GetResponse, error)) (*pb.GetResponse, error) {
	if !r.beginRead() {
		return nil, r.overflowError()
	}
	resp, err := get()
	if !r.endRead(resp, err) {
		return nil, r.overflowError()
	}
	return resp, err
}

// beginRead blocks until another read may start, and returns false if the response is full. A read
// may always start when no other is in flight, because only its result shows whether the item fits.
func (r *batchBudget) beginRead() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for !r.full && r.readsInFlight > 0 && r.usedBytes+(r.readsInFlight+1)*r.maxItemBytes > r.limitBytes {
		r.readDone.Wait()
	}
	if r.full {
		return false
	}
	r.readsInFlight++
	return true
}

// endRead accounts for a completed read and reports whether its result fits. The first item always
// fits, so a client that retries the remaining keys makes progress.
func (r *batchBudget) endRead(resp *pb.GetResponse, err error) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.readsInFlight--
	r.readDone.Broadcast()
	if err != nil {
		return true
	}
	size := proto.Size(resp)
	if !r.hasReadItem {
		r.hasReadItem, r.maxItemBytes = true, 0
	}
	r.maxItemBytes = max(r.maxItemBytes, size)
	if r.usedBytes > 0 && r.usedBytes+size > r.limitBytes {
		r.full = true
		return false
	}
	r.usedBytes += size
	r.full = r.full || r.usedBytes >= r.limitBytes
	return true
}

// resetEstimate forgets the sizes of the items read so far.
func (r *batchBudget) resetEstimate() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.hasReadItem, r.maxItemBytes = false, min(initialItemBytesEstimate, r.limitBytes)
}

// markFull prevents further reads from starting. In-flight reads still complete.
func (r *batchBudget) markFull() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.full = true
	r.readDone.Broadcast()
}

// responseSize returns the current size of the response.
func (r *batchBudget) responseSize() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.usedBytes
}

// overflowError returns the error for an item that does not fit in the BatchGet response.
func (r *batchBudget) overflowError() error {
	return &rpcerr.Fault{
		Code: codes.ResourceExhausted, Reason: pb.Reason_REASON_OVERLOADED,
		Message: fmt.Sprintf(
			"the response reached its size limit of %d MiB; read this key again in another request",
			r.limitBytes>>20),
	}
}

// WithBatchReadLimit lowers the size limit of the BatchGet responses of an in-process caller.
func WithBatchReadLimit(ctx context.Context, bytes int) context.Context {
	return callopts.With(ctx, func(o *callopts.Options) { o.BatchReadBytes = &bytes })
}

func batchReadLimit(ctx context.Context) int {
	if limit := callopts.From(ctx).BatchReadBytes; limit != nil {
		return min(*limit, maxBatchReadBytes)
	}
	return maxBatchReadBytes
}
