package coordinator

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/starling-db/starling/causal"
)

const (
	// maxQueuedChanges limits the linearizable writes that a node queues for one item.
	maxQueuedChanges = 1024
	// maxBatchChanges and maxBatchBytes limit the number of changes and the total size of their
	// values in one Paxos round. A batch always includes at least one change.
	maxBatchChanges = 64
	maxBatchBytes   = 1 << 20
	// maxPatchedBytes limits the total size of the values that a round's patches produce, which each keeps for its reply.
	// A patch reserves memory when it arrives, but the item can grow before its round.
	maxPatchedBytes = 8 << 20
)

// changeWaiter is a linearizable write (see ChangeRequest) that is queued or is part of a running
// Paxos round.
type changeWaiter struct {
	ctx  context.Context
	req  ChangeRequest
	done func(ChangeResult, error)

	// Only the Paxos round that carries this write may access the remaining fields.
	evaluation
	dot causal.Dot // dot of the new version
	err error      // set if the change could not be evaluated
	// numProposals counts the Paxos accept messages (proposals) that included this write. Owners
	// may have accepted any of them. proposedEvaluation is the write's result in the last proposal,
	// and proposedBallot is that proposal's ballot.
	numProposals       int
	proposedEvaluation evaluation
	proposedBallot     causal.Ballot
	// isRetracting reports that the current attempt leaves the write out, for a later round; see mustRetract.
	isRetracting bool
	// wasRetracted reports that numProposals omits a proposal that can no longer be chosen.
	wasRetracted bool
}

// changeQueues holds a queue for each item with changes in flight on this node. One goroutine
// drains each queue.
//
// Without the queue, concurrent writes to an item would each prepare a ballot, and preempt one another.
type changeQueues struct {
	mu    sync.Mutex
	byKey map[string]*changeQueue // keyed by queueKey(item)
}

// changeQueue holds an item's changes that await the next Paxos round, oldest first. It is guarded
// by changeQueues.mu.
type changeQueue struct{ waiters []*changeWaiter }

// queueKey encodes an item key for use as a map key.
func queueKey(item causal.ItemKey) string {
	b := make([]byte, 0, 16+len(item.Partition)+len(item.Sort))
	b = binary.BigEndian.AppendUint64(b, item.Bucket)
	b = binary.AppendUvarint(b, uint64(len(item.Partition)))
	return string(append(append(b, item.Partition...), item.Sort...))
}

// enqueue adds a change to its item's queue. ok is false if the queue is full. If first is true,
// the queue is new and the caller must start draining it.
func (ls *changeQueues) enqueue(key string, w *changeWaiter) (queue *changeQueue, first, ok bool) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	queue, exists := ls.byKey[key]
	if !exists {
		if ls.byKey == nil {
			ls.byKey = make(map[string]*changeQueue)
		}
		queue = new(changeQueue)
		ls.byKey[key] = queue
	}
	if len(queue.waiters) >= maxQueuedChanges {
		return queue, false, false
	}
	queue.waiters = append(queue.waiters, w)
	return queue, !exists, true
}

// nextBatch dequeues the changes for the next Paxos round. If the queue is empty, nextBatch deletes
// it and returns nil.
func (ls *changeQueues) nextBatch(key string, queue *changeQueue) []*changeWaiter {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	n, bytes := 0, 0
	for _, w := range queue.waiters {
		bytes += len(w.req.Write.Value)
		if n == maxBatchChanges || n > 0 && bytes > maxBatchBytes {
			break
		}
		n++
	}
	if n == 0 {
		delete(ls.byKey, key)
		return nil
	}
	batch := slices.Clone(queue.waiters[:n])
	queue.waiters = slices.Delete(queue.waiters, 0, n)
	return batch
}

// removeOverdue dequeues the changes whose context has ended and returns when to check again.
func (ls *changeQueues) removeOverdue(queue *changeQueue, now time.Time) (ended []*changeWaiter, next time.Time) {
	ls.mu.Lock()
	defer ls.mu.Unlock()
	ended, next = overdueWaiters(queue.waiters, now)
	queue.waiters = withoutWaiters(queue.waiters, ended)
	return ended, next
}

// overdueWaiters returns the waiting writes that were canceled or have timed out, and the time at
// which to check again.
func overdueWaiters(all []*changeWaiter, now time.Time) (ended []*changeWaiter, next time.Time) {
	next = now.Add(cancelPollInterval)
	for _, w := range all {
		if contextErr(w.ctx, now) != nil {
			ended = append(ended, w)
		} else if deadline, ok := w.ctx.Deadline(); ok && deadline.Before(next) {
			next = deadline
		}
	}
	return ended, next
}

// withoutWaiters returns the waiters in all that are not in ended. It does not modify all.
func withoutWaiters(all, ended []*changeWaiter) []*changeWaiter {
	if len(ended) == 0 {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), func(w *changeWaiter) bool { return slices.Contains(ended, w) })
}
