package storage

import (
	"sync"

	"github.com/starling-db/starling/causal"
)

// maxLoggedRequests is the maximum number of request IDs in the requestLog. At 4,000 writes per
// second, that covers about 65 seconds, which is more than causal.RetryWindow.
const maxLoggedRequests = 1 << 18

// requestLog remembers, in memory, the request ids that this process applied to hot items. Retries
// are normally detected from the request IDs in an item's causal history, but a hot item evicts
// those IDs within milliseconds. Without the log, the store could not distinguish a slightly
// delayed first attempt from a retry, and would have to reject it.
//
// An item is identified by its record's actor (writer ID), which is generated randomly for each
// item, or else by elementLogKey. The zero value is ready, and safe for concurrent use.
type requestLog struct {
	mu    sync.Mutex
	items map[causal.Actor]*itemRequestIDs
	queue []loggedRequest // in the order of insertion, which is the order of eviction
}

// itemRequestIDs holds the request IDs that the requestLog remembers for one item.
type itemRequestIDs struct {
	actor causal.Actor // this replica's writer ID for the item, and the key in requestLog.items
	ids   map[causal.RequestID]struct{}
	// evictedUpToMillis is the Unix time in milliseconds up to which request IDs may be missing
	// from ids. Every later request ID that this actor applied is in ids.
	evictedUpToMillis int64
}

// loggedRequest is an entry in the eviction queue: a request ID and the item that the request
// wrote.
type loggedRequest struct {
	item *itemRequestIDs
	id   causal.RequestID
}

// add records the request ID of the new version v. The argument before is the item's previous
// state. An item enters the log when its causal history starts to evict request IDs.
func (l *requestLog) add(before causal.State, v *causal.Version) {
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.items[v.Dot.Actor]
	if item == nil && v.Past.EvictionHorizon() != 0 {
		item = l.track(v.Dot.Actor, before)
	}
	if item != nil {
		// Log the request IDs of the previous versions too, even those of other writers. The lookup
		// method normally learns of other writers from the version vector. However, replacing an
		// expired version can leave no vector entry, so lookup would mistake a retry of that
		// version's request for a new request. See causal.State.historyReplacingExpired.
		for i := range before.Versions {
			l.push(item, before.Versions[i].RequestID)
		}
		l.push(item, v.RequestID)
	}
	l.trim(v.Dot.HLC.Millis() - causal.RetryWindow.Milliseconds())
}

// track adds an item to the log if necessary, and records all request IDs in its state.
func (l *requestLog) track(actor causal.Actor, state causal.State) *itemRequestIDs {
	item := l.items[actor]
	if item == nil {
		item = &itemRequestIDs{actor: actor, ids: map[causal.RequestID]struct{}{},
			evictedUpToMillis: state.EvictionHorizon()}
		if l.items == nil {
			l.items = map[causal.Actor]*itemRequestIDs{}
		}
		l.items[actor] = item
	}
	for _, id := range state.Context().Replaced() {
		l.push(item, id)
	}
	return item
}

func (l *requestLog) push(item *itemRequestIDs, id causal.RequestID) {
	if _, logged := item.ids[id]; !logged {
		item.ids[id] = struct{}{}
		l.queue = append(l.queue, loggedRequest{item, id})
	}
}

// trim evicts request IDs from the front of the queue. It stops when the log holds at most
// maxLoggedRequests and the first ID is no older than oldestRetryableMillis, a Unix time.
func (l *requestLog) trim(oldestRetryableMillis int64) {
	for len(l.queue) > maxLoggedRequests || len(l.queue) > 0 && l.queue[0].id.Millis() < oldestRetryableMillis {
		r := l.queue[0]
		l.queue[0], l.queue = loggedRequest{}, l.queue[1:]
		delete(r.item.ids, r.id)
		r.item.evictedUpToMillis = max(r.item.evictedUpToMillis, r.id.Millis())
		if len(r.item.ids) == 0 {
			delete(l.items, r.item.actor)
		}
	}
}

// lookup determines whether the write w was already applied. Call it if w's request ID was not
// found in the item's state. The result is causal.RequestApplied, causal.RequestUnseen, or
// causal.RequestEvicted if the outcome is unknown. actor is this replica's writer ID for the item.
func (l *requestLog) lookup(state causal.State, actor causal.Actor, w *causal.Write) causal.RequestStatus {
	ms := w.RequestID.Millis()
	if w.RequestID.IsZero() || ms > max(state.EvictionHorizon(), w.Context.EvictionHorizon()) {
		return causal.RequestUnseen
	}
	// The log covers only this replica's writes, so check whether another writer could have applied
	// the request. A version is never older than its request ID. If every other writer's last write
	// predates the ID, none of them applied it.
	others := state.Context().Join(w.Context).LatestExcept(actor).Millis()
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.items[actor]
	if item == nil {
		return causal.RequestEvicted
	}
	if _, applied := item.ids[w.RequestID]; applied {
		return causal.RequestApplied
	}
	if ms <= max(item.evictedUpToMillis, others) {
		return causal.RequestEvicted
	}
	return causal.RequestUnseen
}
