package storage

import (
	"bytes"
	"context"
	"errors"
)

// Quarantine isolates corrupt items and restores them from the other owners' replicas.
type Quarantine struct {
	engine   *engine
	items    *itemTable
	promises *promiseTable
	trees    *MerkleTrees
	// savedRecords tracks the copies of corrupt records that are kept for diagnosis.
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
	if err := q.engine.enterOp(); err != nil {
		return false, err
	}
	defer q.engine.ops.exit()
	for {
		if quarantined, err = q.tryQuarantine(ctx, key); !errors.Is(err, errStaleDrift) {
			return quarantined && err == nil, err
		}
	}
}

// tryQuarantine makes one attempt at AddCorruptRecord. It may return errStaleDrift.
func (q *Quarantine) tryQuarantine(ctx context.Context, key []byte) (quarantined bool, err error) {
	e, leaf := q.engine, leafIDForItem(key)
	value, err := e.read(key)
	if err != nil {
		return false, err
	}
	_, keyErr := DecodeKey(key)
	if _, err := decodeRecord(key, value); value == nil || err == nil && keyErr == nil {
		// The record is no longer corrupt, but its Merkle leaf may be wrong. A write that replaced the
		// record without reading it has subtracted its hash from the leaf. A recount that found it
		// corrupt has done the same, or is about to.
		e.measurements.invalidate(leaf.asRange(), nil)
		_, err := q.trees.recount(ctx, leaf.asRange(), noThrottle)
		return false, err
	}
	if err := e.space.admit(ClassRecovery, len(key)+len(value), 0); err != nil {
		return false, err
	}
	// The record's share of its leaf is unknown, so it is measured as the drift of the leaf without it.
	m := &driftMeasurement{leaves: leaf.asRange(), excludedKey: key}
	err = q.trees.withDrift(ctx, m, noThrottle, func() error {
		return e.commitSync(ctx, func() (c *inFlightCommit, err error) {
			c, quarantined, err = q.applyQuarantine(key, value, m)
			return c, err
		}, leaf.stripe(), quarantineStripe)
	})
	return quarantined, err
}

// applyQuarantine writes the batch that replaces a corrupt record, and reports whether the item was
// quarantined. The caller must hold the latches of the item and of quarantineStripe.
func (q *Quarantine) applyQuarantine(key, value []byte, m *driftMeasurement) (*inFlightCommit, bool, error) {
	switch current, err := q.engine.read(key); {
	case err != nil:
		return nil, false, err
	case current == nil || !bytes.Equal(current, value): // a write has replaced the record
		return nil, false, errStaleDrift
	}
	leaf := leafIDForItem(key)
	change, err := q.trees.claimCorrection(leaf, m)
	if err != nil {
		return nil, false, err
	}
	itemKey, keyErr := DecodeKey(key)
	b, stripe := q.engine.newBatch(), leaf.stripe()
	err = q.savedRecords.stage(b, key, value)
	quarantined := true
	switch cached := q.items.cachedItem(itemKey, key, stripe); {
	case err != nil:
	case keyErr != nil: // an invalid key belongs to no item, so there is nothing to repair
		err = b.Delete(key, nil)
	case cached != nil:
		quarantined = false
		change = change.plus(cached.oldLeafShare())
		err = q.items.stage(b, cached, nil, false)
	default:
		q.engine.corruptKeys.mayHaveQuarantined.Store(true)
		err = q.items.stage(b, &itemUpdate{key: itemKey, dbKey: key, new: record{quarantined: true}}, nil, false)
	}
	if err != nil {
		return nil, false, errors.Join(err, b.Close())
	}
	if change != (sizedLeaf{}) { // nothing staged above changes the leaf
		b.addLeafDelta(leaf, change)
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
