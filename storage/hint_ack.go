package storage

import (
	"context"
	"slices"

	"github.com/starling-db/starling/causal"
)

// HintAck records that a hint's target has durably stored the state with the digest SentDigest.
type HintAck struct {
	Hint       Hint
	SentDigest causal.Digest
	// SentVersions, if set, are that state's versions. Their histories can grow without changing the digest.
	SentVersions []causal.Version
	// DropIfHandedOff removes the item once its last hint has been delivered. Set it if this node
	// is not an owner.
	DropIfHandedOff bool
}

// covers reports whether the target has received all of the given state.
func (a *HintAck) covers(s causal.State) bool {
	sameHistory := func(x, y causal.Version) bool { return x.Past.Equal(y.Past) }
	return s.Digest() == a.SentDigest && (a.SentVersions == nil || slices.EqualFunc(s.Versions, a.SentVersions, sameHistory))
}

// Ack deletes delivered hints in one durable commit, and returns one result per ack. If an item has
// changed since it was sent, its hint stays for redelivery and the result is false. A hint that no
// longer exists counts as acknowledged. With DropIfHandedOff, an item that has no hints left is
// removed, together with this replica's writer ID for it (record.actor). When disk space is
// critical, an ack that would rewrite a record fails with *DiskFullError.
func (hs *HintStore) Ack(ctx context.Context, acks []HintAck) (acked []bool, errs []error) {
	acked, errs = make([]bool, len(acks)), make([]error, len(acks))
	if len(acks) == 0 {
		return acked, errs
	}
	hints := make([]Hint, len(acks))
	for i := range acks {
		hints[i] = acks[i].Hint
	}
	hs.Prefetch(ctx, hints, maxBatchReadBytes) // reads only the items that may have changed since they were sent
	indexes := sortedStripes(len(acks), func(i int) uint64 { return acks[i].Hint.Key.Token })
	err := hs.engine.commitSync(ctx, func() (*inFlightCommit, error) {
		b := hs.engine.newBatch()
		seen := make(map[string]*itemUpdate, len(acks))
		for i := range acks {
			acked[i], errs[i] = hs.ack(b, seen, &acks[i], hints[i].prefetched)
		}
		if b.Empty() {
			return nil, b.Close()
		}
		return hs.engine.apply(b, true, indexes...)
	}, indexes...)
	if err != nil {
		clear(acked)
		return acked, fillErrors(errs, err)
	}
	return acked, errs
}

// ack adds the deletion of one delivered hint to b. It returns false if the hint must be kept. The
// map seen holds the items that the batch has already loaded.
func (hs *HintStore) ack(b *batch, seen map[string]*itemUpdate, ack *HintAck, p *Prefetched) (bool, error) {
	h := &ack.Hint
	it, err := hs.items.loadBypassingCache(seen, h.Key, p, hs.engine.read)
	if err != nil {
		return false, err
	}
	if _, isTarget := it.old.findTarget(h.Target); !isTarget {
		if it.dirty {
			// An earlier ack in this batch changed the item and may already have deleted the hint.
			// The database does not show that yet, so deleteOrphan could release the hint's quota
			// twice.
			return true, nil
		}
		if it.old.quarantined {
			// The record is quarantined, so its original hint targets are unknown. Keep the hint.
			return false, &CorruptRecordError{Key: it.dbKey, RecordKind: "item", Err: errQuarantined}
		}
		it.dirty = true
		return true, hs.deleteOrphan(b, h)
	}
	if !ack.covers(it.old.state) {
		return false, nil
	}
	before := it.new
	it.removeHintTarget(h.Target)
	drop := ack.DropIfHandedOff && len(it.new.hintTargets) == 0 && !it.new.quarantined
	if !drop { // dropping a record frees space, so skip the disk space check
		if err := hs.engine.space.admit(ClassShrinking, it.newSize(), b.Len()); err != nil {
			it.new = before
			return false, err
		}
	}
	it.dirty = true
	if err := hs.items.stage(b, it, nil, drop); err != nil {
		return false, err
	}
	return true, nil
}

// deleteOrphan deletes a hint that no record refers to, if the hint exists. DropBucket can leave
// such hints.
func (hs *HintStore) deleteOrphan(b *batch, h *Hint) error {
	key := appendHintKey(nil, h.Target, h.CreatedAt, h.Key)
	value, err := hs.engine.read(key)
	if err != nil || value == nil {
		return err
	}
	stored, err := decodeHint(key, value)
	if err != nil {
		return &CorruptRecordError{Key: key, RecordKind: "hint", Err: err}
	}
	hs.items.hintUsage.apply(stored.usage(-1))
	b.hintChanges = append(b.hintChanges, stored.usage(-1))
	return b.Delete(key, nil)
}
