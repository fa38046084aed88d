package storage

import (
	"encoding/binary"
	"hash/maphash"
	"sync"

	"github.com/starling-db/starling/causal"
)

const (
	// maxLoggedRequests is the maximum number of request IDs in the requestLog. At 4,000 writes per
	// second, that covers about 65 seconds, which is more than causal.RetryWindow.
	maxLoggedRequests = 1 << 18
	// maxLoggedGaps is the maximum number of items with a gap in the requestLog.
	maxLoggedGaps = 4096
)

// requestLog remembers, in memory, the request IDs that this replica has received and that their items
// no longer hold. A hot item evicts an ID within milliseconds. Without the log, the replica could not tell
// whether it has applied a write, and most retries would have to be refused. The log also has the IDs of touches,
// which no item ever holds.
//
// The log also tracks what it lacks, so a restart or an overflow causes refusals and not wrong answers.
// The zero value is ready, and safe for concurrent use.
//
// The log cannot prove that the replica never received an ID in these cases:
//   - The ID predates the log's oldest entry, the node's last restart, the end of range streaming or the
//     repair of a quarantined item (see completeFromMillis).
//   - The ID dates from a period in which the replica missed at least 64 writes to the item, so that other
//     replicas may have evicted IDs that never arrived here (see gaps).
type requestLog struct {
	mu    sync.Mutex
	clock *causal.Clock // set by restart
	ids   map[loggedRequest]struct{}
	queue []loggedRequest // in the order of insertion, which is the order of eviction
	// completeFromMillis is the Unix time before which the IDs of any item may be missing.
	completeFromMillis int64
	// gaps holds, for an item whose writes this replica has missed, the time up to which its IDs may be missing.
	gaps map[loggedItem]int64
}

// loggedItem is the hash of an item's key.
type loggedItem uint64

// loggedRequest is a request ID whose random half is combined with its loggedItem.
type loggedRequest causal.RequestID

var loggedItemSeed = maphash.MakeSeed()

func loggedItemOf(it *itemUpdate) loggedItem {
	return loggedItem(maphash.Bytes(loggedItemSeed, it.dbKey))
}

func (item loggedItem) request(id causal.RequestID) loggedRequest {
	binary.BigEndian.PutUint64(id[8:], binary.BigEndian.Uint64(id[8:])^uint64(item))
	return loggedRequest(id)
}

func (r loggedRequest) millis() int64 { return causal.RequestID(r).Millis() }

// record logs the IDs that an item lost when the state before, merged with received, became it.new. The
// caller must hold the item's latch.
func (l *requestLog) record(it *itemUpdate, policy causal.Policy, before, received causal.State) {
	after := it.new.state
	if policy != causal.LastWriteWins && (!policy.UsesMarks() || after.EvictionHorizon() == 0) {
		return
	}
	var buf [4]causal.RequestID
	forgotten := after.AppendForgotten(after.AppendForgotten(buf[:0], before), received)
	if len(forgotten) == 0 && !hasEvictions(policy, after) {
		return
	}
	item := loggedItemOf(it)
	l.mu.Lock()
	defer l.mu.Unlock()
	if gap := l.gapLocked(item, policy, before, after); gap > l.gaps[item] {
		l.addGapLocked(item, gap)
	}
	for _, id := range forgotten {
		l.addLocked(item.request(id))
	}
	l.trimLocked(after.MaxHLC().Millis() - causal.RetryWindow.Milliseconds())
}

// recordTouch logs the ID of a touch that it.new reflects.
func (l *requestLog) recordTouch(it *itemUpdate, id causal.RequestID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.addLocked(loggedItemOf(it).request(id))
	l.trimLocked(id.Millis() - causal.RetryWindow.Milliseconds())
}

func hasEvictions(policy causal.Policy, s causal.State) bool {
	for i := range s.Versions {
		if upTo, _ := policy.Evictions(s.Versions[i].Past); upTo != 0 {
			return true
		}
	}
	return false
}

// gapLocked returns the time up to which the histories in next may have evicted IDs that never reached this
// replica, or zero. A quorum that overlaps the write's quorum does not need this, because one of its replicas
// has received the write itself. It protects the writes that were made at weaker levels.
func (l *requestLog) gapLocked(item loggedItem, policy causal.Policy, stored, next causal.State) (gap int64) {
	for i := range next.Versions {
		upTo, oldestKept := policy.Evictions(next.Versions[i].Past)
		if _, known := stored.FindRequest(oldestKept); upTo > gap && !known && !l.hasLocked(item.request(oldestKept)) {
			gap = upTo
		}
	}
	return gap
}

func (l *requestLog) addGapLocked(item loggedItem, upToMillis int64) {
	if l.gaps == nil || len(l.gaps) == maxLoggedGaps {
		for _, gap := range l.gaps {
			l.completeFromMillis = max(l.completeFromMillis, gap+1)
		}
		l.gaps = map[loggedItem]int64{}
	}
	l.gaps[item] = upToMillis
}

func (l *requestLog) hasLocked(r loggedRequest) bool {
	_, logged := l.ids[r]
	return logged
}

func (l *requestLog) addLocked(r loggedRequest) {
	if l.ids == nil {
		l.ids = map[loggedRequest]struct{}{}
	}
	if !l.hasLocked(r) {
		l.ids[r] = struct{}{}
		l.queue = append(l.queue, r)
	}
}

// trimLocked evicts request IDs from the front of the queue. It stops when the log holds at most
// maxLoggedRequests and the first ID is no older than oldestRetryableMillis, a Unix time.
func (l *requestLog) trimLocked(oldestRetryableMillis int64) {
	for len(l.queue) > maxLoggedRequests || len(l.queue) > 0 && l.queue[0].millis() < oldestRetryableMillis {
		delete(l.ids, l.queue[0])
		l.completeFromMillis = max(l.completeFromMillis, l.queue[0].millis()+1)
		l.queue = l.queue[1:]
	}
}

// restart notes that the replica now answers for earlier writes that this process did not receive.
func (l *requestLog) restart(clock *causal.Clock) {
	if clock == nil {
		return // UseClock will call it again
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.clock, l.completeFromMillis = clock, max(l.completeFromMillis, clock.Peek().Millis())
}

// lookup reports whether a write has reached this replica. state is the item's stored state or a later one, and
// must not hold id.
func (l *requestLog) lookup(it *itemUpdate, policy causal.Policy, state causal.State, id causal.RequestID) causal.Lookup {
	if !policy.MayHaveForgotten(state, id) {
		return causal.LookupUnseen
	}
	item := loggedItemOf(it)
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case l.hasLocked(item.request(id)) && policy.MayHaveForgotten(it.old.state, id):
		return causal.LookupApplied
	case l.mayLackLocked(id),
		id.Millis() <= max(l.gaps[item], l.gapLocked(item, policy, it.old.state, state)):
		return causal.LookupInconclusive
	}
	return causal.LookupUnseen
}

// lookupTouch reports whether a touch has reached this replica.
func (l *requestLog) lookupTouch(it *itemUpdate, id causal.RequestID) causal.Lookup {
	l.mu.Lock()
	defer l.mu.Unlock()
	switch logged := l.hasLocked(loggedItemOf(it).request(id)); {
	case logged && it.old.state.ChangedSince(id.Millis()):
		return causal.LookupApplied
	// A fallback may have handed off the item. A hint carries no ID, so only this node knows that it has the touch.
	case logged, l.mayLackLocked(id):
		return causal.LookupInconclusive
	}
	return causal.LookupUnseen
}

// mayHave reports whether the log has id, or may have lost it.
func (l *requestLog) mayHave(it *itemUpdate, id causal.RequestID) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.hasLocked(loggedItemOf(it).request(id)) || l.mayLackLocked(id)
}

// mayLackLocked reports whether id is older than the part of the log that is complete.
func (l *requestLog) mayLackLocked(id causal.RequestID) bool {
	if l.clock != nil { // the node may have started with a clock that was far ahead
		l.completeFromMillis = min(l.completeFromMillis, l.clock.Peek().Millis()+1)
	}
	return id.Millis() < l.completeFromMillis
}
