// Package delivery tracks how far the writes that one node coordinates have reached their owners.
// Package node/replag derives the replication lag from it.
//
// A write is settled once each owner has acknowledged it, or has a hint for it on this node. If
// neither is possible, the coordinator records a gap, which only a watermark round can close.
package delivery

import (
	"container/list"
	"sync"
	"sync/atomic"
	"time"
)

// Tracker lists the writes that are not yet settled. It is safe for concurrent use, and the zero
// value is ready for use.
type Tracker struct {
	numGaps atomic.Uint64

	mu     sync.Mutex
	starts list.List // the time.Time at which each unsettled write began, oldest first
}

// Write is an unsettled write. The zero value is a write that is not tracked.
type Write struct {
	tracker *Tracker
	start   *list.Element
}

// Begin registers a write. The caller must do so before the write can be acknowledged.
func (t *Tracker) Begin() Write {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Write{tracker: t, start: t.starts.PushBack(time.Now())}
}

// Tracked reports whether w came from Begin.
func (w Write) Tracked() bool { return w.tracker != nil }

// Share registers another write that began at the same time as w, which must not be settled yet.
func (w Write) Share() Write {
	if !w.Tracked() {
		return w
	}
	w.tracker.mu.Lock()
	defer w.tracker.mu.Unlock()
	return Write{tracker: w.tracker, start: w.tracker.starts.InsertAfter(w.start.Value, w.start)}
}

// Settle ends a write. The caller must first store its hints or record a gap.
func (w Write) Settle() {
	if !w.Tracked() {
		return
	}
	w.tracker.mu.Lock()
	defer w.tracker.mu.Unlock()
	w.tracker.starts.Remove(w.start)
}

// SettledBefore returns a reading of the monotonic clock. All writes that began earlier are settled.
func (t *Tracker) SettledBefore() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	if oldest := t.starts.Front(); oldest != nil {
		return oldest.Value.(time.Time)
	}
	return time.Now()
}

// RecordGap records that an owner may lack a write for which this node has no hint.
func (t *Tracker) RecordGap() { t.numGaps.Add(1) }

// NumGaps returns the number of calls of RecordGap.
func (t *Tracker) NumGaps() uint64 { return t.numGaps.Load() }
