package storage

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
)

// Quarantine isolates corrupt items and restores them from the other owners' replicas.
type Quarantine struct {
	engine   *engine
	items    *itemTable
	promises *promiseTable
	trees    *MerkleTrees
	// savedRecords tracks the copies of corrupt records that are kept for diagnosis. It is guarded
	// by the latch of leafMaintenanceStripe.
	savedRecords quarantineLog
}

// AddCorruptRecord isolates the undecodable record under key, a database key from TakeCorruptKeys. In one
// durable batch, it saves the corrupt bytes and replaces the record with one marked as quarantined.
// Until Repair, reads return *CorruptRecordError, merges are accepted, and the Merkle leaf excludes
// the item.
//
// AddCorruptRecord returns false if the record is intact, missing or already quarantined. If the
// item cache still has a good copy, AddCorruptRecord restores the record from that copy and also
// returns false.
func (q *Quarantine) AddCorruptRecord(ctx context.Context, key []byte) (quarantined bool, err error) {
	if len(key) < minItemKeySize || key[0] != itemPrefix {
		return false, nil
	}
	// The record's contribution to its leaf is unknown, so the Merkle leaf must be recomputed. The
	// latch of leafMaintenanceStripe keeps MerkleTrees.Recount from running at the same time.
	if err := q.engine.lockStripes(ctx, leafMaintenanceStripe); err != nil {
		return false, err
	}
	defer q.engine.stripes.unlock(leafMaintenanceStripe)
	stripe := stripeIndex(binary.BigEndian.Uint64(key[9:]))
	err = q.engine.commitSync(ctx, func() (c *inFlightCommit, err error) {
		c, quarantined, err = q.applyQuarantine(ctx, key, stripe)
		return c, err
	}, stripe)
	return quarantined && err == nil, err
}

// applyQuarantine writes the batch that replaces the corrupt record under key, and reports whether the
// item was quarantined. The caller must hold the item's latch.
func (q *Quarantine) applyQuarantine(ctx context.Context, key []byte, stripe int) (*inFlightCommit, bool, error) {
	value, err := q.engine.read(key)
	if err != nil {
		return nil, false, err
	}
	itemKey, keyErr := DecodeKey(key)
	if _, err := decodeRecord(key, value); value == nil || err == nil && keyErr == nil {
		// The record is no longer corrupt, but its Merkle leaf may be wrong. A Recount that found
		// the record corrupt has subtracted the record's hash from the leaf. A write that then
		// replaced the record without reading it would have subtracted the hash again.
		return nil, false, q.trees.recomputeLeaf(ctx, leafIDForItem(key))
	}
	if err := q.engine.space.admit(ClassRecovery, len(key)+len(value), 0); err != nil {
		return nil, false, err
	}
	b := q.engine.newBatch()
	actual, err := q.trees.sumLeafExcluding(ctx, leafIDForItem(key), key)
	if err == nil {
		err = q.savedRecords.stage(b, key, value)
	}
	quarantined := true
	switch cached := q.items.cachedItem(itemKey, key, stripe); {
	case err != nil:
	case keyErr != nil: // an invalid key belongs to no item, so there is nothing to repair
		err = b.Delete(key, nil)
	case cached != nil:
		quarantined = false
		actual = actual.plus(cached.oldLeafShare())
		err = q.items.stage(b, cached, nil, false)
	default:
		q.engine.corruptKeys.mayHaveQuarantined.Store(true)
		err = q.items.stage(b, &itemUpdate{key: itemKey, dbKey: key, new: record{quarantined: true}}, nil, false)
	}
	if err != nil {
		return nil, false, errors.Join(err, b.Close())
	}
	// Nothing staged above changes the Merkle leaf, so set it to the recomputed value here.
	leaf := leafIDForItem(key)
	if delta := actual.minus(q.engine.merkleLeaves.getSized(leaf)); delta != (sizedLeaf{}) {
		b.addLeafDelta(leaf, delta)
	}
	c, err := q.engine.apply(b, true, stripe)
	return c, quarantined && err == nil, err
}

// cachedItem returns the item from the cache, or nil if the cache has no valid copy. The caller
// holds the latch, so the cached record is current.
func (t *itemTable) cachedItem(itemKey Key, key []byte, stripe int) *itemUpdate {
	k, _, found := t.engine.cache.get(stripe, key, false)
	if !found {
		return nil
	}
	r, err := decodeItem(key, k.value())
	if err != nil {
		return nil
	}
	return &itemUpdate{key: itemKey, dbKey: key, old: r, oldDigest: k.digest, exists: true, new: r}
}

// recomputeLeaf corrects a Merkle leaf if it disagrees with its items. The caller must hold the
// latches of the leaf and of leafMaintenanceStripe.
func (mt *MerkleTrees) recomputeLeaf(ctx context.Context, k leafID) error {
	actual, err := mt.sumLeafExcluding(ctx, k, nil)
	delta := actual.minus(mt.engine.merkleLeaves.getSized(k))
	if err != nil || delta == (sizedLeaf{}) {
		return err
	}
	b := mt.engine.newBatch()
	b.addLeafDelta(k, delta)
	_, err = mt.engine.apply(b, false, k.stripe())
	return err
}

// sumLeafExcluding computes Merkle leaf k from its items, omitting the one under excludeKey. The
// caller must hold the leaf's latch.
func (mt *MerkleTrees) sumLeafExcluding(ctx context.Context, k leafID, excludeKey []byte) (sum sizedLeaf, err error) {
	r := LeafRange{Bucket: k.bucket, First: int(k.leaf), Last: int(k.leaf)}
	err = forEachItemInLeaves(ctx, mt.engine, dbOf(mt.engine), r, noThrottle, func(key, value []byte) {
		if r, err := decodeRecord(key, value); err == nil && !r.quarantined && !bytes.Equal(key, excludeKey) {
			sum = sum.plus(r.leafShare(key, r.state.Digest()))
		}
	})
	return sum, err
}
