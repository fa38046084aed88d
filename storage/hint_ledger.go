package storage

import (
	"bytes"
	"maps"
	"slices"
	"sync"
)

// hintUsage tracks, for each target node, the number of hints and the bytes of hint quota that they
// use. A batch reserves its share before it is applied. Open restores the usage from hintTotals.
type hintUsage struct {
	maxBytesPerTarget, maxTotalBytes int64

	mu         sync.Mutex // never held across I/O
	targets    map[NodeID]HintStats
	totalBytes int64 // hint quota used by all targets together
}

// hintUsageDelta is a change to the hint count and byte total of one target node. If enforceQuota
// is set and the change would exceed a quota, tryApply rejects all the changes in the same call.
type hintUsageDelta struct {
	target       NodeID
	bucket       uint64
	token        uint64
	epoch        uint64 // Hint.Epoch
	numHints     int64  // change in the number of hints; negative for a deletion
	bytes        int64  // change in the bytes charged to the hint quota
	enforceQuota bool
}

// usage returns the change that adding h makes if sign is 1, or deleting h if sign is -1.
func (h *Hint) usage(sign int64) hintUsageDelta {
	return hintUsageDelta{
		target: h.Target, bucket: h.Key.Bucket, token: h.Key.Token, epoch: h.Epoch,
		numHints: sign, bytes: sign * h.QuotaUsedBytes,
	}
}

func newHintUsage(perTarget, limit int64) *hintUsage {
	return &hintUsage{maxBytesPerTarget: perTarget, maxTotalBytes: limit, targets: make(map[NodeID]HintStats)}
}

// tryApply applies all the given changes, or returns *HintQuotaError and applies none. The caller
// holds the latches of the affected records and commits its batch next. The changes never need a
// rollback, because a failed commit stops the whole store.
func (l *hintUsage) tryApply(entries []hintUsageDelta) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	growth := int64(0)
	for _, e := range entries {
		if !e.enforceQuota || e.bytes <= 0 {
			continue
		}
		growth += e.bytes
		if used := l.targets[e.target].Bytes; used+e.bytes > l.maxBytesPerTarget {
			return &HintQuotaError{Target: e.target, NeededBytes: e.bytes, UsedBytes: used, Limit: l.maxBytesPerTarget}
		}
		if l.totalBytes+growth > l.maxTotalBytes {
			return &HintQuotaError{Target: e.target, NeededBytes: growth, UsedBytes: l.totalBytes,
				Limit: l.maxTotalBytes, NodeWide: true}
		}
	}
	for _, e := range entries {
		l.applyLocked(e)
	}
	return nil
}

// fits reports whether both quotas have capacity for n more bytes.
func (l *hintUsage) fits(target NodeID, n int64) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.targets[target].Bytes+n <= l.maxBytesPerTarget && l.totalBytes+n <= l.maxTotalBytes
}

// apply applies one change to the hint totals without checking the quotas.
func (l *hintUsage) apply(e hintUsageDelta) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.applyLocked(e)
}

func (l *hintUsage) applyLocked(e hintUsageDelta) {
	a := l.targets[e.target]
	a.Target, a.Items, a.Bytes = e.target, a.Items+e.numHints, a.Bytes+e.bytes
	l.targets[e.target] = a
	if a.Items == 0 {
		delete(l.targets, e.target)
	}
	l.totalBytes += e.bytes
}

func (l *hintUsage) isEmpty() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.targets) == 0
}

// snapshot returns the totals of each target, sorted by node ID.
func (l *hintUsage) snapshot() []HintStats {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.targets), func(a, b HintStats) int {
		return bytes.Compare(a.Target[:], b.Target[:])
	})
}

// HasHints reports whether a target has hints other than an OverflowHint. It does not read the disk.
func (hs *HintStore) HasHints(target NodeID) bool {
	usage := hs.items.hintUsage
	usage.mu.Lock()
	defer usage.mu.Unlock()
	return usage.targets[target].Items != 0
}

// Usage returns the number and size of each target's hints. Unlike Stats, it does not look for the oldest.
func (hs *HintStore) Usage() []HintStats { return hs.items.hintUsage.snapshot() }

// Quotas returns the limits on the size of the hints for one target and for all, in bytes.
func (hs *HintStore) Quotas() (perTarget, total int64) {
	return hs.items.hintUsage.maxBytesPerTarget, hs.items.hintUsage.maxTotalBytes
}
