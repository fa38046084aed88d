package storage

import (
	"context"
)

// load loads the Merkle leaves during Open. It skips an undecodable leaf, which then differs from
// the other replicas' leaves and is recounted when anti-entropy examines it.
func (mt *MerkleTrees) load() error {
	err := mt.engine.forEachRecord([]byte{leafPrefix}, []byte{leafPrefix + 1}, func(key, value []byte) (bool, error) {
		k, l, _, err := decodeLeaf(key, value)
		if err != nil {
			mt.engine.logger.Warn("corrupt Merkle tree leaf", "key", key, "error", err)
			mt.needsRecount.Store(true)
			return true, nil
		}
		mt.engine.merkleLeaves.set(k, l)
		return true, nil
	})
	if err != nil {
		return err
	}
	if mt.needsRecount.Load() {
		return mt.setNeedsRecount(context.Background(), true) // the next write would hide the corruption
	}
	requested, err := mt.engine.read(recountKey)
	mt.needsRecount.Store(requested != nil)
	return err
}

// setNeedsRecount durably records whether the leaves may disagree with their items.
func (mt *MerkleTrees) setNeedsRecount(ctx context.Context, needed bool) error {
	err := mt.engine.commitMeta(ctx, true, func(b *batch) error {
		if needed {
			return b.setMeta(recountKey, []byte{})
		}
		return b.Delete(recountKey, nil)
	})
	if err == nil {
		mt.needsRecount.Store(needed)
	}
	return err
}

// markCleanShutdown records a clean shutdown, so that a downgrade need not recompute the Merkle
// leaves from their items. No other operation may be in flight.
func (mt *MerkleTrees) markCleanShutdown() error {
	if mt.needsRecount.Load() {
		return nil
	}
	b := mt.engine.newBatch()
	if err := b.setMeta(cleanShutdownKey, []byte{LeafBits}); err != nil {
		return err
	}
	_, err := mt.engine.apply(b, true, metaStripe)
	return err
}
