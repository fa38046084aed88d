package kv

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/causal"
	"github.com/starling-db/starling/internal/base/workers"
	pb "github.com/starling-db/starling/proto/starling/v1"
)

// WaitRegistry tracks the items that WaitChange calls are waiting on. One goroutine polls each item
// on behalf of all its waiters. The zero value is ready to use.
type WaitRegistry struct {
	numItems atomic.Int64   // len(items); lets OnAccepted skip the lock when there are no waiters
	pollers  sync.WaitGroup // tracks the pollLoop goroutines, one per item
	mu       sync.Mutex
	items    map[itemMapKey]*polledItem
}

// itemMapKey is a causal.ItemKey with strings instead of byte slices, so that it can be a map key.
type itemMapKey struct {
	bucket          uint64 // bucket ID
	partition, sort string // partition key and sort key
}

// polledItem is an item with waiters. WaitRegistry.mu protects numWaiters and nextPoll.
type polledItem struct {
	numWaiters int
	nextPoll   *poll         // the next poll, which has not started yet
	wakeCh     chan struct{} // requests an immediate poll
}

// poll is one read of an item, shared by all its waiters. Successive polls form a linked list.
type poll struct {
	done chan struct{} // closed once the result and err are set
	pollResult
	err  error
	next *poll // the following poll
}

// pollResult is the state of an item as read by a poll.
type pollResult struct {
	current      *pb.Version // nil if the item is absent
	valueOmitted bool        // the value was too large to include
	// nextPollDelay is the time until the next poll if no notification arrives.
	nextPollDelay time.Duration
}

// dot identifies the version that was read. It is zero if the item is absent.
func (s *pollResult) dot() causal.Dot {
	return causal.Dot{Actor: causal.Actor(s.current.GetDot().GetActor()), HLC: causal.HLC(s.current.GetDot().GetHlc())}
}

// await polls item with the read callback until the item's version differs from known, the version
// that the caller already has. It returns that poll's result, or nil if ctx ends first. It ignores
// a poll that was already in flight, because that result could be older than the caller's version.
func (w *WaitRegistry) await(
	ctx context.Context, item causal.ItemKey, known causal.Dot, read func() (pollResult, error),
) (*pollResult, error) {
	it, next := w.register(item, read)
	defer w.unregister(it)
	for {
		select {
		case <-ctx.Done():
			return nil, nil
		case <-next.done:
		}
		if next.err != nil {
			return nil, next.err
		}
		if next.dot() != known {
			return &next.pollResult, nil
		}
		next = next.next
	}
}

// register adds a waiter for item, starts the item's polling goroutine if there is none, and
// requests a poll. It returns the item's entry and the first poll to wait for.
func (w *WaitRegistry) register(item causal.ItemKey, read func() (pollResult, error)) (*polledItem, *poll) {
	key := itemMapKey{item.Bucket, string(item.Partition), string(item.Sort)}
	w.mu.Lock()
	defer w.mu.Unlock()
	it := w.items[key]
	if it == nil {
		it = &polledItem{nextPoll: &poll{done: make(chan struct{})}, wakeCh: make(chan struct{}, 1)}
		if w.items == nil {
			w.items = make(map[itemMapKey]*polledItem)
		}
		w.items[key] = it
		w.numItems.Add(1)
		w.pollers.Go(func() { w.pollLoop(key, it, read) })
	}
	it.numWaiters++
	workers.Notify(it.wakeCh)
	return it, it.nextPoll
}

// unregister removes a waiter. After the last one, it wakes the polling goroutine so that it exits.
func (w *WaitRegistry) unregister(it *polledItem) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if it.numWaiters--; it.numWaiters == 0 {
		workers.Notify(it.wakeCh)
	}
}

// pollLoop reads an item on each wakeup or timer expiry, until the item has no waiters.
func (w *WaitRegistry) pollLoop(key itemMapKey, it *polledItem, read func() (pollResult, error)) {
	timer := time.NewTimer(time.Hour)
	defer timer.Stop()
	for {
		select {
		case <-it.wakeCh:
		case <-timer.C:
		}
		cur := w.beginPoll(key, it)
		if cur == nil {
			return
		}
		cur.pollResult, cur.err = read()
		close(cur.done)
		timer.Reset(cur.nextPollDelay)
	}
}

// beginPoll returns the poll to run now. If there are no waiters, it removes the item and returns
// nil. A waiter that registers after this call gets the following poll, because the current poll
// may return an older version than the one that the waiter has seen.
func (w *WaitRegistry) beginPoll(key itemMapKey, it *polledItem) *poll {
	w.mu.Lock()
	defer w.mu.Unlock()
	if it.numWaiters == 0 {
		delete(w.items, key)
		w.numItems.Add(-1)
		return nil
	}
	cur := it.nextPoll
	it.nextPoll = &poll{done: make(chan struct{})}
	cur.next = it.nextPoll
	return cur
}

// OnAccepted triggers a poll of item if it has waiters. The local replica calls it after each write
// to an item in a linearizable bucket.
func (w *WaitRegistry) OnAccepted(item causal.ItemKey) {
	if w.numItems.Load() == 0 {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if it := w.items[itemMapKey{item.Bucket, string(item.Partition), string(item.Sort)}]; it != nil {
		workers.Notify(it.wakeCh)
	}
}
