package storage

import (
	"cmp"
	"encoding/binary"
	"slices"
	"sync/atomic"
)

const (
	quarantineFormat = 1
	// maxQuarantineBytes bounds the corrupt records that are kept for diagnosis. The oldest are
	// evicted first.
	maxQuarantineBytes = 64 << 20
	// quarantineEntryOverheadBytes is the number of bytes added to each entry's size, to bound the
	// number of small entries.
	quarantineEntryOverheadBytes = 1 << 10
	quarantineKeySize            = 1 + 8 + 8
)

// quarantineLog tracks the copies of corrupt records that are kept for diagnosis. An entry's key is
// 'q', the bucket and a sequence number. The in-memory list is changed while the matching batch is
// built, under all item latches or under one and that of quarantineStripe. It needs no rollback, because a
// failed batch fails the store.
type quarantineLog struct {
	maxBytes   int64
	entries    []quarantineEntry // oldest first
	nextSeqNum uint64
	bytes      atomic.Int64 // total size of the entries
	// numDiscarded counts the records that were evicted, or were too large to save.
	numDiscarded atomic.Int64
}

// quarantineEntry describes the saved copy of one corrupt record.
type quarantineEntry struct {
	bucket, seqNum uint64
	size           int64 // in bytes, including quarantineEntryOverheadBytes
}

func (q *quarantineLog) entryKey(e quarantineEntry) []byte {
	return binary.BigEndian.AppendUint64(bucketPrefix(quarantinePrefix, e.bucket), e.seqNum)
}

// stage adds a corrupt record's key and value to the batch, and evicts the oldest entries to stay
// within the limit. A record larger than the limit is not saved.
func (q *quarantineLog) stage(b *batch, key, value []byte) error {
	e := quarantineEntry{
		bucket: binary.BigEndian.Uint64(key[1:]), seqNum: q.nextSeqNum,
		size: int64(len(key)+len(value)) + quarantineEntryOverheadBytes,
	}
	if e.size > q.maxBytes {
		q.numDiscarded.Add(1)
		return nil
	}
	q.nextSeqNum++
	q.add(e)
	for q.bytes.Load() > q.maxBytes {
		oldest := q.entries[0]
		q.entries = q.entries[1:]
		q.bytes.Add(-oldest.size)
		q.numDiscarded.Add(1)
		if err := b.Delete(q.entryKey(oldest), nil); err != nil {
			return err
		}
	}
	body := binary.AppendUvarint(nil, uint64(len(key)))
	return b.set(q.entryKey(e), quarantineFormat, slices.Concat(body, key, value))
}

func (q *quarantineLog) add(e quarantineEntry) {
	q.entries = append(q.entries, e)
	q.bytes.Add(e.size)
}

// drop removes the entries of a dropped bucket from memory.
func (q *quarantineLog) drop(bucket uint64) {
	q.entries = slices.DeleteFunc(q.entries, func(e quarantineEntry) bool {
		if e.bucket == bucket {
			q.bytes.Add(-e.size)
		}
		return e.bucket == bucket
	})
}

// load reads the list of saved corrupt records during Open.
func (q *Quarantine) load() error {
	found, err := q.engine.hasKeys([]byte{quarantineIndexPrefix}, []byte{quarantineIndexPrefix + 1})
	if err != nil {
		return err
	}
	q.engine.corruptKeys.mayHaveQuarantined.Store(found)
	lower, upper := []byte{quarantinePrefix}, []byte{quarantinePrefix + 1}
	err = q.engine.forEachValueSize(lower, upper, func(key []byte, size int) (bool, error) {
		if len(key) != quarantineKeySize {
			q.engine.logger.Warn("corrupt quarantine entry", "key", slices.Clone(key))
			return true, nil
		}
		e := quarantineEntry{
			binary.BigEndian.Uint64(key[1:]), binary.BigEndian.Uint64(key[9:]), int64(size) + quarantineEntryOverheadBytes,
		}
		q.savedRecords.nextSeqNum = max(q.savedRecords.nextSeqNum, e.seqNum+1)
		q.savedRecords.add(e)
		return true, nil
	})
	slices.SortFunc(q.savedRecords.entries, func(a, b quarantineEntry) int { return cmp.Compare(a.seqNum, b.seqNum) })
	return err
}

// QuarantineStats describes the copies of corrupt records that are kept for diagnosis.
type QuarantineStats struct {
	// QuarantineBytes is the size of the quarantine. QuarantineDropped counts the records discarded
	// for lack of space since Open.
	QuarantineBytes, QuarantineDropped int64
}

// Stats returns the current quarantine statistics.
func (q *Quarantine) Stats() QuarantineStats {
	return QuarantineStats{q.savedRecords.bytes.Load(), q.savedRecords.numDiscarded.Load()}
}
