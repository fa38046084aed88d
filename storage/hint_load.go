package storage

import (
	"bytes"
	"context"
	"errors"
	"slices"
)

// hintMarkerKey holds the marker of the last process that maintained the hint totals. Releases
// before 0.4 change hints without them. See summaryValidity.
var hintMarkerKey = []byte{systemPrefix, 'h', 'i', 'n', 't', 's'}

// loadUsage restores the hint totals and the overflow hints during Open.
func (hs *HintStore) loadUsage() error {
	if err := hs.overflows.load(); err != nil {
		return err
	}
	stored, keys, err := hs.readTotals()
	if err != nil {
		return err
	}
	for _, d := range stored {
		hs.count(d)
	}
	if len(stored) > 0 {
		hs.engine.hintTotals.resetShards() // the totals have no tokens
	} else if err := hs.recount(); err != nil {
		return err
	}
	totals := hs.engine.hintTotals.snapshot()
	return hs.engine.commitMeta(context.Background(), len(totals) > 0, func(b *batch) (err error) {
		for _, key := range keys {
			err = errors.Join(err, b.Delete(key, nil))
		}
		for id, total := range totals {
			err = errors.Join(err, b.setMeta(id.key(), total.encode()))
		}
		return errors.Join(err, b.setMeta(hintMarkerKey, hs.engine.summaries.currentMarker))
	})
}

// readTotals returns the stored totals and their keys. It returns only the keys if the totals may be
// wrong, or if there are so few hints that a recount is cheap.
func (hs *HintStore) readTotals() (totals []hintUsageDelta, keys [][]byte, err error) {
	marker, err := hs.engine.readMeta(hintMarkerKey)
	if err != nil && !errors.As(err, new(*CorruptRecordError)) {
		return nil, nil, err
	}
	valid := bytes.Equal(marker, hs.engine.summaries.previousMarker)
	var sum HintStats
	err = hs.engine.forEachRecord(hintTotalPrefix, prefixEnd(hintTotalPrefix), func(key, value []byte) (bool, error) {
		d, ok := decodeHintTotal(key, value)
		valid = valid && ok
		sum.Items += d.numHints
		sum.Bytes += d.bytes
		totals = append(totals, d)
		keys = append(keys, slices.Clone(key))
		return true, nil
	})
	if !valid || !hs.isBacklog(sum) {
		totals = nil
	}
	return totals, keys, err
}

// requestRecount makes the next Open scan the hints, and thus rebuild the corrupt ones.
func (hs *HintStore) requestRecount() error {
	if hs.recountRequested.Swap(true) {
		return nil
	}
	return hs.engine.commitMeta(context.Background(), true, func(b *batch) error { return b.setMeta(hintMarkerKey, nil) })
}

// count adds stored hints to the totals in memory.
func (hs *HintStore) count(d hintUsageDelta) {
	hs.items.hintUsage.apply(d)
	hs.engine.hintTotals.add(d)
}

// recount counts all hints. It restores an undecodable hint from the item's record, which contains
// all of the hint's data.
func (hs *HintStore) recount() error {
	return hs.engine.forEachRecord([]byte{hintPrefix}, []byte{hintPrefix + 1}, func(key, value []byte) (bool, error) {
		h, err := decodeHint(key, value)
		if err != nil {
			hs.engine.logger.Warn("corrupt hint", "key", key, "error", err)
			return true, hs.repairCorruptHint(slices.Clone(key))
		}
		hs.count(h.usage(1))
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
		h.Epoch = t.epoch
		h.QuotaUsedBytes = hintQuotaBytes(t.kind, it.dbKey, it.old.state.Size())
		hs.count(h.usage(1))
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
