package coordinator

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
)

// clientBatchLimits applies to the batches into which PutBatch splits its writes.
var clientBatchLimits = batchLimits{writes: 512, bytes: 1 << 20, valueBytes: 64 << 10}

// PutBatchRequest is a write of many items in one bucket. Its settings are those of PutRequest.
type PutBatchRequest struct {
	Bucket uint64        // bucket ID
	Group  int           // the bucket's replication group
	W      int           // write consistency level
	Policy causal.Policy // the bucket's conflict policy
	Strict bool          // excludes fallbacks from the quorum
	Sync   bool          // requires an fsync before the write is acknowledged
	Writes []BatchWrite
}

// BatchStatus is the outcome of one write in PutBatch.
type BatchStatus uint8

const (
	// BatchNotAttempted means that the write had no effect.
	BatchNotAttempted BatchStatus = iota
	// BatchOutcomeUnknown means that the write may take effect, but is not known to have reached
	// its quorum.
	BatchOutcomeUnknown
	// BatchSucceeded means that the write reached its quorum.
	BatchSucceeded
)

// PutBatchResult is the result of one write in a batch.
type PutBatchResult struct {
	Status BatchStatus
	// PutResult is valid if Status is BatchSucceeded.
	PutResult
}

// PutBatch runs many writes in batches, and returns one result per write. It forwards nothing.
//
// The caller must pass every write that did not succeed to DispatchPut, with the same request ID,
// and with MayHaveApplied set if its status is BatchOutcomeUnknown.
func (c *Coordinator) PutBatch(ctx context.Context, req PutBatchRequest) []PutBatchResult {
	b := &clientBatch{c: c, results: make([]PutBatchResult, len(req.Writes))}
	if c.beginRequest() != nil {
		return b.results
	}
	defer c.runningWork.Done()
	b.req = batchRequest{
		settings: BatchSettings{Bucket: req.Bucket, Group: req.Group, Policy: req.Policy, Sync: req.Sync, Bulk: true},
		w:        req.W, strict: req.Strict, writes: req.Writes, caller: b, limits: clientBatchLimits,
		ctx: ctx, msgCtx: c.messageContext(ctx), slowAfter: batchTimeout(ctx),
	}
	b.unfinished.Add(len(req.Writes))
	c.startBatches(&b.req)
	b.unfinished.Wait()
	return b.results
}

// clientBatch is the caller of the batches of a PutBatch.
type clientBatch struct {
	c          *Coordinator
	req        batchRequest
	results    []PutBatchResult
	unfinished sync.WaitGroup
}

func (b *clientBatch) decline(int, string) { b.unfinished.Done() }

func (b *clientBatch) answer(index int, result PutResult, _ time.Duration) bool {
	b.results[index] = PutBatchResult{BatchSucceeded, result}
	b.unfinished.Done()
	return true
}

func (b *clientBatch) resume(index int, attempt *batchAttempt) {
	req := b.req.putRequest(index)
	req.begun = attempt
	b.c.coordinatePut(b.req.ctx, req, func(result PutResult, err error) {
		if err == nil {
			b.answer(index, result, 0)
			return
		}
		b.results[index].Status = BatchOutcomeUnknown
		b.unfinished.Done()
	})
}
