package storage

import (
	"errors"
	"slices"
)

// loadUsage rebuilds the in-memory hint count and size of each target during Open. It restores an
// undecodable hint from the item's record, which contains all of the hint's data.
func (hs *HintStore) loadUsage() error {
	return hs.engine.forEachRecord([]byte{hintPrefix}, []byte{hintPrefix + 1}, func(key, value []byte) (bool, error) {
		h, err := decodeHint(key, value)
		if err != nil {
			hs.engine.logger.Warn("corrupt hint", "key", key, "error", err)
			return true, hs.repairCorruptHint(slices.Clone(key))
		}
		hs.items.hintUsage.apply(hintUsageDelta{target: h.Target, numHints: 1, bytes: h.QuotaUsedBytes})
		return true, nil
	})
}

// repairCorruptHint rewrites or deletes a corrupt hint. It runs during Open, so it needs no latch.
// It leaves an unrecoverable hint in place for List to report.
func (hs *HintStore) repairCorruptHint(key []byte) error {
	h, err := decodeHintKey(key)
	if err != nil {
		return nil
	}
	it, err := hs.items.load(h.Key, hs.engine.read)
	var corrupt *CorruptRecordError
	if errors.As(err, &corrupt) {
		hs.engine.logger.Error("a corrupt hint refers to an item that is also corrupt", "error", err)
		return nil
	}
	if err != nil {
		return err
	}
	b := hs.engine.newBatch()
	if i, isTarget := it.old.findTarget(h.Target); isTarget && it.old.hintTargets[i].createdAt == h.CreatedAt {
		t := it.old.hintTargets[i]
		hs.items.hintUsage.apply(hintUsageDelta{
			target: t.node, numHints: 1, bytes: hintQuotaBytes(t.kind, it.dbKey, it.old.state.Size()),
		})
		err = b.Set(key, it.hintValue(key, t, it.old.state), nil)
	} else {
		err = b.Delete(key, nil)
	}
	if err != nil {
		return errors.Join(err, b.Close())
	}
	_, err = hs.engine.apply(b, true, stripeIndex(h.Key.Token))
	return err
}
