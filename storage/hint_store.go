package storage

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/starling-db/starling/causal"
)

// HintStore holds the hints that await handoff. Store.Put and Store.Merge also store hints, in the
// same batch as the item.
type HintStore struct {
	engine           *engine
	items            *itemTable
	overflows        *overflowTable
	recountRequested atomic.Bool
	lastOldest       sync.Map // the previous result of oldestCreatedAt, by NodeID
}

// HintStats summarizes the hints stored for one target.
type HintStats struct {
	Target NodeID // the node to which the hints must be delivered
	Items  int64  // number of hints: one per item, and one for an OverflowHint
	// Bytes is the total charge against the hint quota.
	Bytes int64
	// OldestCreatedAt is the creation time of the oldest hint.
	OldestCreatedAt causal.HLC
	// OldestEpoch is at most the Epoch of each hint that List returns.
	OldestEpoch uint64
}

// Stats returns statistics for each target that has hints, sorted by node ID. It returns nil if
// the store is closed or has failed.
func (hs *HintStore) Stats() []HintStats {
	if hs.engine.enterOp() != nil {
		return nil
	}
	defer hs.engine.ops.exit()
	stats := hs.items.hintUsage.snapshot()
	totals := hs.engine.hintTotals.snapshot()
	for i := range stats {
		stats[i].OldestEpoch = math.MaxUint64
		for id, total := range totals {
			if id.target == stats[i].Target {
				stats[i].OldestEpoch = min(stats[i].OldestEpoch, total.oldestEpoch)
			}
		}
		stats[i].OldestCreatedAt = hs.oldestCreatedAt(stats[i])
	}
	for _, h := range hs.Overflows() {
		stats = addOverflowStats(stats, h)
	}
	return stats
}

// Buckets returns the IDs of the buckets that have hints for target, in no particular order.
func (hs *HintStore) Buckets(target NodeID) (ids []uint64) {
	for id, total := range hs.engine.hintTotals.snapshot() {
		if id.target == target && total.numHints > 0 {
			ids = append(ids, id.bucket)
		}
	}
	return ids
}

// oldestCreatedAt returns the creation time of a target's oldest hint, or 0 if it finds none.
//
// Handoff leaves a deleted record for each hint that it delivers. To skip those records only once,
// the search in a backlog resumes at its previous result. It can then overlook a hint that was
// stored out of order, so the result is only an estimate.
func (hs *HintStore) oldestCreatedAt(s HintStats) (oldest causal.HLC) {
	var after *Hint
	if previous, ok := hs.lastOldest.Load(s.Target); ok && s.Items > maxScannedHints {
		after = &Hint{Target: s.Target, CreatedAt: previous.(causal.HLC)}
	}
	_ = hs.forEachHint(s.Target, after, func(key, _ []byte) (bool, error) {
		h, err := decodeHintKey(key)
		oldest = h.CreatedAt
		return err != nil, nil
	})
	hs.lastOldest.Store(s.Target, oldest)
	return oldest
}

func addOverflowStats(stats []HintStats, h OverflowHint) []HintStats {
	i, found := slices.BinarySearchFunc(stats, h.Target, func(s HintStats, target NodeID) int {
		return bytes.Compare(s.Target[:], target[:])
	})
	if !found {
		stats = slices.Insert(stats, i, HintStats{Target: h.Target})
	}
	s := &stats[i]
	s.Items++
	if s.OldestCreatedAt == 0 || h.CreatedAt < s.OldestCreatedAt {
		s.OldestCreatedAt = h.CreatedAt
	}
	return stats
}

// List returns up to max(limit, 1) of a target's hints, oldest first. It resumes after the given
// hint, or starts at the beginning if after is nil.
//
// Undecodable hints are omitted and reported as joined *CorruptRecordError values; the returned
// list is still valid. The next Open rebuilds such hints from their items' records.
func (hs *HintStore) List(target NodeID, after *Hint, limit int) ([]Hint, error) {
	if err := hs.engine.enterOp(); err != nil {
		return nil, err
	}
	defer hs.engine.ops.exit()
	var hints []Hint
	var corrupt []error
	err := hs.forEachHint(target, after, func(key, value []byte) (bool, error) {
		key = slices.Clone(key)
		h, err := decodeHint(key, value)
		if err != nil {
			corrupt = append(corrupt, &CorruptRecordError{Key: key, RecordKind: "hint", Err: err})
			return len(corrupt) < maxCorruptHints, nil
		}
		hints = append(hints, h)
		return len(hints) < max(limit, 1), nil
	})
	if err == nil && len(corrupt) > 0 {
		err = hs.requestRecount()
	}
	if err != nil {
		return nil, err
	}
	return hints, errors.Join(corrupt...)
}

// maxCorruptHints is the number of corrupt hints after which List stops scanning.
const maxCorruptHints = 1000

// forEachHint visits the hints of a target, in order.
func (hs *HintStore) forEachHint(target NodeID, after *Hint, visit visitor) error {
	lower, upper := hintBounds(target)
	if after != nil {
		lower = append(appendHintKey(nil, after.Target, after.CreatedAt, after.Key), 0)
		if bytes.Compare(lower, upper) >= 0 {
			return nil
		}
	}
	return hs.engine.forEachRecord(lower, upper, visit)
}

// ItemState returns the current state of a hint's item, and waits for durability as Store.Get does.
// It returns false if the hint is obsolete: the item is gone, or no longer lists the hint's target.
func (hs *HintStore) ItemState(ctx context.Context, h Hint) (causal.State, bool, error) {
	if err := hs.engine.enterOp(); err != nil {
		return causal.State{}, false, err
	}
	defer hs.engine.ops.exit()
	// A quarantined (corrupt) item still accepts writes from other nodes. Those writes must be
	// handed off too, so read the record despite the quarantine.
	it, err := hs.items.loadBypassingCache(nil, h.Key, h.prefetched, hs.engine.read)
	if err == nil {
		err = hs.engine.pendingCommit(h.Key).Wait(ctx)
	}
	if err != nil {
		return causal.State{}, false, err
	}
	if _, isTarget := it.old.findTarget(h.Target); isTarget {
		return it.old.state, true, nil
	}
	if it.old.quarantined { // the original hint targets are unknown, so keep the hint
		return causal.State{}, false, &CorruptRecordError{Key: it.dbKey, RecordKind: "item", Err: errQuarantined}
	}
	return causal.State{}, false, nil
}

// Add durably records that target lacks the current state of an item that this node owns. It does
// nothing if the item does not exist. The hint only refers to the owner's existing record, so it is
// cheap: the hint quota never rejects it, and it fails with *DiskFullError only when half of the
// disk reserve is used.
func (hs *HintStore) Add(ctx context.Context, k Key, target NodeID, epoch uint64) error {
	return hs.add(ctx, k, target, epoch, false)
}

// AddWithinQuota is like Add, but records an OverflowHint if the hint quota is exhausted. This node
// must own the item at the time of the call: only a hint protects another node's copy from deletion.
func (hs *HintStore) AddWithinQuota(ctx context.Context, k Key, target NodeID, epoch uint64) error {
	return hs.add(ctx, k, target, epoch, true)
}

func (hs *HintStore) add(ctx context.Context, k Key, target NodeID, epoch uint64, maySkip bool) error {
	if err := k.Validate(); err != nil {
		return err
	}
	clock := hs.engine.clock.Load()
	if clock == nil {
		return ErrNoClock
	}
	stripe := stripeIndex(k.Token)
	return hs.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		it, err := hs.items.load(k, hs.engine.read)
		if err != nil || !it.exists {
			return nil, err
		}
		changed, err := hs.addOrSkip(it, target, clock.Latest(), epoch, maySkip)
		if err != nil {
			return nil, err
		}
		if !changed {
			return hs.engine.syncBarrier(stripe)
		}
		if err := hs.engine.space.admit(ClassRecovery, it.newSize(), 0); err != nil {
			return nil, err
		}
		return hs.items.writeItem(it, nil, false, true)
	}, stripe)
}

// ForEachUndeliveredUpTo finds the hints that may hold an undelivered write with a timestamp at or
// below h. It calls the found callback for each hint whose item has such a version or is corrupt.
// If the want callback returns false for a hint, the hint is skipped without reading its item.
//
// Targets with many hints are not scanned, unless all were created after h. Their hints are returned
// as backlogs, any of which may hold such a write.
func (hs *HintStore) ForEachUndeliveredUpTo(
	ctx context.Context, h causal.HLC, want func(target NodeID, bucket, token uint64) bool,
	found func(bucket, token uint64),
) ([]HintBacklog, error) {
	if err := hs.engine.enterOp(); err != nil {
		return nil, err
	}
	defer hs.engine.ops.exit()
	return hs.forEachOutsideBacklogs(h, func(key, _ []byte) (bool, error) {
		hint, err := decodeHintKey(key)
		if err != nil {
			return false, &CorruptRecordError{Key: slices.Clone(key), RecordKind: "hint", Err: err}
		}
		if !want(hint.Target, hint.Key.Bucket, hint.Key.Token) {
			return true, ctx.Err()
		}
		r, _, _, err := hs.items.loadRecord(stripeIndex(hint.Key.Token), AppendKey(nil, hint.Key), hs.engine.read)
		switch {
		case errors.As(err, new(*CorruptRecordError)):
			found(hint.Key.Bucket, hint.Key.Token)
		case err != nil:
			return false, err
		case slices.ContainsFunc(r.state.Versions, func(v causal.Version) bool { return v.Dot.HLC <= h }):
			found(hint.Key.Bucket, hint.Key.Token)
		}
		return true, ctx.Err()
	})
}
