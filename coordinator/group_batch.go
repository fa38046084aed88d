package coordinator

import (
	"context"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
)

// batchLimits applies to the groups of a client's batch.
var batchLimits = groupLimits{writes: 512, bytes: 1 << 20, valueBytes: 64 << 10}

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

// PutBatch runs many writes in groups, and returns one result per write. It forwards nothing.
//
// The caller must pass every write that did not succeed to DispatchPut, with the same request ID,
// and with MayHaveApplied set if its status is BatchOutcomeUnknown.
func (c *Coordinator) PutBatch(ctx context.Context, req PutBatchRequest) []PutBatchResult {
	b := &putBatch{c: c, results: make([]PutBatchResult, len(req.Writes))}
	if c.beginRequest() != nil {
		return b.results
	}
	defer c.runningWork.Done()
	b.req = groupRequest{
		settings: BatchSettings{Bucket: req.Bucket, Group: req.Group, Policy: req.Policy, Sync: req.Sync, Bulk: true},
		w:        req.W, strict: req.Strict, writes: req.Writes, caller: b, limits: batchLimits,
		ctx: ctx, msgCtx: c.messageContext(ctx), slowAfter: batchTimeout(ctx),
	}
	b.unfinished.Add(len(req.Writes))
	c.startGroups(&b.req)
	b.unfinished.Wait()
	return b.results
}

// putBatch is the caller of the groups of a PutBatch.
type putBatch struct {
	c          *Coordinator
	req        groupRequest
	results    []PutBatchResult
	unfinished sync.WaitGroup
}

func (b *putBatch) decline(int, string) { b.unfinished.Done() }

func (b *putBatch) answer(index int, result PutResult, _ time.Duration) bool {
	b.results[index] = PutBatchResult{BatchSucceeded, result}
	b.unfinished.Done()
	return true
}

func (b *putBatch) resume(index int, attempt *groupAttempt) {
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
