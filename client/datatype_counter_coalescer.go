package client

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
)

// maxIncrementQueues limits the per-counter queues that a Client keeps. At the limit, it evicts
// idle queues. The next increment of an evicted counter starts a new running total under a new
// writer ID (see counterWriter).
const maxIncrementQueues = 1 << 16

// incrementCoalescer keeps one request in flight per counter, and combines the increments that
// arrive meanwhile into the next request.
type incrementCoalescer struct {
	// enabled is false for a Client that runs inside a node (see [Through] and [Gateway]). Such a
	// Client serves many users, so the node must authorize each increment before it combines them.
	enabled bool

	mu      sync.Mutex // guards the fields below, and the batches and sending field of each queue
	queues  map[incrementKey]*incrementQueue
	closed  bool
	senders sync.WaitGroup
}

// incrementKey identifies the increments that can share a request.
type incrementKey struct {
	bucket, partition, sort string
	writeLevel              Level
	mode                    Mode
	durability              Durability
}

// incrementQueue holds the unsent increments for one incrementKey. Each caller blocks while its
// increment is queued, so the number of callers bounds the queue.
type incrementQueue struct {
	batches []*incrementBatch // usually one; another is started if the sum would overflow
	sending bool              // true while a goroutine sends the batches; only it may use writer
	writer  counterWriter
}

// incrementBatch holds the increments that share a request.
type incrementBatch struct {
	// The positive and the negative increments are summed separately. If a caller gives up, its
	// increment is subtracted again, which could overflow a single sum. For example, MaxInt64-1+1
	// fits in an int64, but not once the -1 is removed.
	positiveSum, negativeSum int64
	// numCallers counts the increments in the batch whose callers have not given up.
	numCallers int
	deadline   time.Time // the latest deadline of any caller

	cancel context.CancelFunc // aborts the request; nil until the batch is sent

	waitingCallers sync.WaitGroup // counts the callers that have not yet returned
	done           chan struct{}  // closed when result or err is set
	result         *Written
	err            error
}

// sumWithSignOf returns the sum that holds increments with the sign of delta.
func (b *incrementBatch) sumWithSignOf(delta int64) *int64 {
	if delta < 0 {
		return &b.negativeSum
	}
	return &b.positiveSum
}

// add queues an increment and waits for its outcome. ctx must have a deadline.
func (ic *incrementCoalescer) add(ctx context.Context, n Counter, delta int64, o *callOptions) (*Written, error) {
	if ctx.Err() != nil {
		return nil, contextError(ctx, incrementOp)
	}
	deadline, _ := ctx.Deadline()
	q, b := ic.enqueue(n, delta, deadline, o)
	if b == nil {
		return nil, &Error{Op: incrementOp, Code: codes.Canceled, Message: ErrClosed.Error(), sentinels: []error{ErrClosed}}
	}
	defer b.waitingCallers.Done()
	select {
	case <-b.done:
	case <-ctx.Done():
		if ic.removeIfUnsent(q, b, delta) {
			return nil, contextError(ctx, incrementOp)
		}
		return nil, contextError(ctx, incrementOp).asOutcomeUnknown()
	}
	// Each caller gets its own copy of the result.
	if e, ok := errors.AsType[*Error](b.err); ok {
		return nil, new(*e)
	} else if b.err != nil {
		return nil, b.err
	}
	return new(*b.result), nil
}

// enqueue adds an increment to the next batch of its queue. It returns nils if the Client is closed.
func (ic *incrementCoalescer) enqueue(
	n Counter, delta int64, deadline time.Time, o *callOptions,
) (*incrementQueue, *incrementBatch) {
	key := incrementKey{n.bucket, string(n.key.Partition), string(n.key.Sort), o.w, o.quorumMode, o.durability}
	ic.mu.Lock()
	defer ic.mu.Unlock()
	if ic.closed {
		return nil, nil
	}
	q := ic.getOrCreateQueueLocked(n.client, key)
	if len(q.batches) == 0 || addOverflows(*q.batches[len(q.batches)-1].sumWithSignOf(delta), delta) {
		q.batches = append(q.batches, &incrementBatch{done: make(chan struct{})})
	}
	b := q.batches[len(q.batches)-1]
	*b.sumWithSignOf(delta) += delta
	b.numCallers++
	b.waitingCallers.Add(1)
	if deadline.After(b.deadline) {
		b.deadline = deadline
	}
	if !q.sending {
		q.sending = true
		ic.senders.Go(func() { ic.drain(n.client.ctx, q) })
	}
	return q, b
}

// getOrCreateQueueLocked finds or creates a queue. At the limit, it evicts arbitrary idle queues.
func (ic *incrementCoalescer) getOrCreateQueueLocked(c *Client, key incrementKey) *incrementQueue {
	if q := ic.queues[key]; q != nil {
		return q
	}
	if ic.queues == nil {
		ic.queues = make(map[incrementKey]*incrementQueue)
	}
	for other, q := range ic.queues {
		if len(ic.queues) < maxIncrementQueues {
			break
		}
		if !q.sending {
			delete(ic.queues, other)
		}
	}
	ic.queues[key] = &incrementQueue{writer: counterWriter{
		counter: c.Counter(key.bucket, NewKey(key.partition, key.sort)),
		opts:    callOptions{w: key.writeLevel, quorumMode: key.mode, durability: key.durability},
	}}
	return ic.queues[key]
}

// removeIfUnsent removes an increment from its batch. It returns false if the batch was already sent.
func (ic *incrementCoalescer) removeIfUnsent(q *incrementQueue, b *incrementBatch, delta int64) bool {
	ic.mu.Lock()
	defer ic.mu.Unlock()
	b.numCallers--
	i := slices.Index(q.batches, b)
	if i < 0 {
		if b.numCallers == 0 {
			b.cancel() // an abandoned request must not delay the next batch
		}
		return false
	}
	*b.sumWithSignOf(delta) -= delta
	if b.numCallers == 0 {
		q.batches = slices.Delete(q.batches, i, i+1)
	}
	return true
}

// drain sends the batches of q until none is left.
func (ic *incrementCoalescer) drain(ctx context.Context, q *incrementQueue) {
	for {
		ctx, b := ic.nextBatch(ctx, q)
		if b == nil {
			return
		}
		b.result, b.err = q.writer.add(ctx, b.positiveSum+b.negativeSum)
		b.cancel()
		close(b.done)
		// Wait until the callers of batch b have woken up, so that callers that increment in a loop
		// can join the next batch. Otherwise they would just miss it. The callers would then form
		// two alternating batches, and each batch would wait for the other's request.
		b.waitingCallers.Wait()
	}
}

// nextBatch removes and returns the first batch of q, with the context for its request. If there is
// none, it marks q as idle.
func (ic *incrementCoalescer) nextBatch(ctx context.Context, q *incrementQueue) (context.Context, *incrementBatch) {
	ic.mu.Lock()
	defer ic.mu.Unlock()
	if q.sending = len(q.batches) > 0; !q.sending {
		return ctx, nil
	}
	b := q.batches[0]
	q.batches = slices.Delete(q.batches, 0, 1)
	ctx, b.cancel = context.WithDeadline(ctx, b.deadline)
	return ctx, b
}

// close rejects new increments and waits for the sending goroutines to exit. The caller must have
// canceled the Client's context first.
func (ic *incrementCoalescer) close() {
	ic.mu.Lock()
	ic.closed = true
	ic.mu.Unlock()
	ic.senders.Wait()
}
