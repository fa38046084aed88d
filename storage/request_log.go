package storage

import (
	"sync"

	"github.com/starling-db/starling/causal"
)

// maxLoggedRequests bounds the request log. It holds a full retry window of 4,000 writes a second.
const maxLoggedRequests = 1 << 18

// requestLog remembers, in memory, the request ids that this process applied to hot items. A hot
// item evicts request ids from its causal history within milliseconds. Without the log, a first
// attempt that was overtaken by newer writes would be indistinguishable from a retry, and would
// have to be rejected.
//
// An item is identified by its record's actor (version vector ID), which is generated randomly for
// each item. The zero value is ready, and safe for concurrent use.
type requestLog struct {
	mu    sync.Mutex
	items map[causal.Actor]*loggedItem
	queue []loggedRequest // in the order of insertion, which is the order of eviction
}

type loggedItem struct {
	actor causal.Actor
	ids   map[causal.RequestID]struct{}
	// evictedUpToMillis is the Unix time in milliseconds up to which request IDs may be missing
	// from ids. Every later request ID that this actor applied is in ids.
	evictedUpToMillis int64
}

type loggedRequest struct {
	item *loggedItem
	id   causal.RequestID
}

// add records the request ID of v, a new version of an item whose previous state was before. An
// item enters the log when its causal history starts to evict request IDs.
func (l *requestLog) add(before causal.State, v *causal.Version) {
	l.mu.Lock()
	defer l.mu.Unlock()
	item := l.items[v.Dot.Actor]
	if item == nil && v.Past.EvictionHorizon() != 0 {
		item = &loggedItem{actor: v.Dot.Actor, ids: map[causal.RequestID]struct{}{},
			evictedUpToMillis: before.EvictionHorizon()}
		if l.items == nil {
			l.items = map[causal.Actor]*loggedItem{}
		}
		l.items[item.actor] = item
		for _, id := range before.Context().Replaced() {
			l.push(item, id)
		}
	}
	if item != nil {
		// Log the request IDs of the previous versions too. The new version may replace an expired
		// one by request ID alone, without a version vector entry; see
		// causal.State.historyReplacingExpired.
		for i := range before.Versions {
			l.push(item, before.Versions[i].RequestID)
		}
		l.push(item, v.RequestID)
	}
	l.trim(v.Dot.HLC.Millis() - causal.RetryWindow.Milliseconds())
}

func (l *requestLog) push(item *loggedItem, id causal.RequestID) {
	if _, logged := item.ids[id]; !logged {
		item.ids[id] = struct{}{}
		l.queue = append(l.queue, loggedRequest{item, id})
	}
}

// trim evicts request ids while the log holds more than maxLoggedRequests, or the first queued ID
// is older than oldestRetryableMillis, a Unix time.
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

// lookup reports the outcome of w, whose request ID is not in state: causal.RequestApplied,
// causal.RequestUnseen, or causal.RequestEvicted if the outcome is unknown. actor is the record's
// actor.
func (l *requestLog) lookup(state causal.State, actor causal.Actor, w *causal.Write) causal.RequestStatus {
	ms := w.RequestID.Millis()
	if w.RequestID.IsZero() || ms > max(state.EvictionHorizon(), w.Context.EvictionHorizon()) {
		return causal.RequestUnseen
	}
	// A version is never older than its request id, so another actor whose last write predates the
	// request ID cannot have applied the request.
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
