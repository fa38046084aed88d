package storage

import (
	"bytes"
	"context"
	"errors"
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
		mt.engine.purgeQueue.schedulePurge(k, 1)
		return true, nil
	})
	if err != nil {
		return err
	}
	clean, err := mt.engine.readMeta(cleanShutdownKey)
	var damaged *CorruptRecordError
	if errors.As(err, &damaged) {
		err = nil
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(clean, []byte{LeafBits}) {
		mt.needsRecount.Store(true)
	}
	if clean == nil && damaged == nil {
		return nil
	}
	return mt.engine.commitMeta(context.Background(), true, func(b *batch) error {
		return b.Delete(cleanShutdownKey, nil)
	})
}

// markCleanShutdown records a clean shutdown, so that the next start need not recompute the Merkle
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
