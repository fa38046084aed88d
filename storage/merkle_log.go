package storage

import (
	"encoding/binary"
	"math"
	"sync/atomic"
	"time"

	"github.com/starling-db/starling/internal/protocol/merkle"
)

// The leaf log records how each write changed the hash of a large Merkle leaf, so that anti-entropy can
// find the differing keys without reading the leaf. Its records are
//
//	'r' slice(4) bucket(8) leaf(2) milliseconds into the slice(2) unique(4) -> (length, key suffix, change)*
//
// A slice is a minute of local time. It comes first so that one range deletion trims all leaves.
//
// The log need not be complete, and the absence of a key says nothing about its item. Readers check their
// conclusions against the leaf's hash (see LeafLogView), so lost records and wrong clocks cost only speed.
//
// Only large leaves are logged, so most stores have no log: an evenly spread bucket has no large leaves
// below about 64 GiB and 268 million items. Range streaming, restores and range drops are not logged either.

const (
	defaultMaxChunkItems = 4096
	// A leaf with fewer items is also logged if it exceeds both of these limits.
	maxUnloggedBytes, maxUnloggedLargeItems = 1 << 20, 32

	leafLogFormat   = 1
	leafLogKeySize  = 1 + 4 + 8 + 2 + 2 + 4
	logSliceMillis  = 60_000
	logSliceKeySize = 1 + 4
)

// leafLog is the in-memory state of the log.
type leafLog struct {
	sequence    atomic.Uint32 // makes the keys of one millisecond unique
	newBytes    atomic.Int64  // written since the trimmer's last run
	startMillis atomic.Int64  // a copy of ledger.startMillis for readers
	ledger      logLedger     // owned by the trimmer
}

func logSliceAt(millis int64) uint32 {
	return uint32(min(max(millis, 0)/logSliceMillis, math.MaxUint32-1))
}

func appendLogSliceKey(dst []byte, slice uint32) []byte {
	return binary.BigEndian.AppendUint32(append(dst, leafLogPrefix), slice)
}

// appendLogLeafKey appends the common prefix of a leaf's records in one slice.
func appendLogLeafKey(dst []byte, slice uint32, k leafID) []byte {
	dst = binary.BigEndian.AppendUint64(appendLogSliceKey(dst, slice), k.bucket)
	return binary.BigEndian.AppendUint16(dst, k.leaf)
}

// appendLogTimeKey appends the common prefix of a leaf's records of one millisecond.
func appendLogTimeKey(dst []byte, millis int64, k leafID) []byte {
	dst = appendLogLeafKey(dst, logSliceAt(millis), k)
	return binary.BigEndian.AppendUint16(dst, uint16(max(millis, 0)%logSliceMillis))
}

// appendLogEntry encodes one change. suffix is the part of the item's key after the leaf number.
func appendLogEntry(dst, suffix []byte, change merkle.Hash) []byte {
	return merkle.AppendHashes(append(binary.AppendUvarint(dst, uint64(len(suffix))), suffix...), change)
}

// decodeLogEntry is the inverse of appendLogEntry. suffix aliases b.
func decodeLogEntry(b []byte) (suffix []byte, change merkle.Hash, rest []byte, err error) {
	n, b, err := decodeUvarint(b)
	if err != nil {
		return nil, change, nil, err
	}
	if len(b) < merkle.HashSize || n > uint64(len(b)-merkle.HashSize) {
		return nil, change, nil, errTruncated
	}
	change = merkle.Hash{A: binary.BigEndian.Uint64(b[n:]), B: binary.BigEndian.Uint64(b[n+8:])}
	return b[:n], change, b[n+merkle.HashSize:], nil
}

// MaxChunkItems returns the number of items above which every leaf is logged.
func (mt *MerkleTrees) MaxChunkItems() int64 { return int64(mt.engine.opts.MaxChunkItems) }

// IsLarge reports whether a bucket's leaf is large enough for its changes to be logged.
func (mt *MerkleTrees) IsLarge(bucket uint64, leaf int) bool {
	return mt.engine.isLargeLeaf(mt.engine.merkleLeaves.getSized(leafID{bucket, uint16(leaf)}))
}

func (e *engine) isLargeLeaf(l sizedLeaf) bool {
	return l.Items > int64(e.opts.MaxChunkItems) || l.Items > maxUnloggedLargeItems && l.bytes > maxUnloggedBytes
}

// stageLeafLog logs the changes of b to large leaves. It must follow stageLeaves.
func (e *engine) stageLeafLog(b *batch) error {
	hasLargeLeaf := false
	for i := range b.leafChanges {
		c := &b.leafChanges[i]
		hasLargeLeaf = hasLargeLeaf || e.isLargeLeaf(c.result.minus(c.delta))
	}
	// On a nearly full disk, deletes and purges need the space that the log would take.
	if !hasLargeLeaf || b.skipsLeafLog || e.space.isNearlyFull() {
		return nil
	}
	now := time.Now().UnixMilli()
	for rest := b.recordChanges; len(rest) > 0; {
		k, n := leafIDForItem(rest[0].key()), 1
		for n < len(rest) && leafIDForItem(rest[n].key()) == k {
			n++
		}
		if len(b.leafChanges) == 1 || e.isLargeLeaf(e.merkleLeaves.getSized(k)) {
			if err := e.stageLogRecord(b, now, k, rest[:n]); err != nil {
				return err
			}
		}
		rest = rest[n:]
	}
	return nil
}

// stageLogRecord adds one record with the given changes of leaf k, unless none affects the hash.
func (e *engine) stageLogRecord(b *batch, millis int64, k leafID, changes []recordChange) error {
	size := headerSize
	for i := range changes {
		if ch := &changes[i]; ch.leafDelta != (Leaf{}) {
			var length [binary.MaxVarintLen64]byte
			n := len(ch.dbKey) - leafKeySize
			size += binary.PutUvarint(length[:], uint64(n)) + n + merkle.HashSize
		}
	}
	if size == headerSize {
		return nil
	}
	op := batchOf(b).SetDeferred(leafLogKeySize, size) // encoding in place avoids an allocation
	unique := uint32(e.processID) + e.leafLog.sequence.Add(1)
	key := binary.BigEndian.AppendUint32(appendLogTimeKey(op.Key[:0], millis, k), unique)
	value := appendHeader(op.Value[:0], leafLogFormat)
	for i := range changes {
		if ch := &changes[i]; ch.leafDelta != (Leaf{}) {
			value = appendLogEntry(value, ch.dbKey[leafKeySize:], ch.leafDelta.Hash)
		}
	}
	setChecksum(value, key)
	e.leafLog.newBytes.Add(int64(leafLogKeySize + size))
	e.space.addWritten(leafLogKeySize + size)
	return op.Finish()
}
