package storage

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/starling-db/starling/causal"
)

// hintFormat is the format byte that starts a hint's database value.
const hintFormat = 1

// hintOverheadBytes is the fixed quota charge per hint, in bytes. It covers the hint's key and
// value and Pebble's overhead.
const hintOverheadBytes = 128

// Hint records that Target lacks the current state of an item.
type Hint struct {
	Target NodeID
	// CreatedAt is the time at which the hint was created. Hints are listed in this order.
	CreatedAt causal.HLC
	Key       Key
	// Epoch is the oldest ring epoch in which Target missed a write.
	Epoch uint64
	// QuotaUsedBytes is the number of bytes of the hint quota that this hint uses.
	QuotaUsedBytes int64

	kind hintKind // whether this node stores the item only on Target's behalf
	// prefetched is the item's record, or nil. See HintStore.Prefetch.
	prefetched *Prefetched
}

// appendHintKey appends a hint's key: 'h', target, since (the hint's creation time), bucket and the
// rest of the item's key (see AppendRangeKey). Integers are big-endian.
func appendHintKey(dst []byte, target NodeID, since causal.HLC, k Key) []byte {
	dst = append(append(dst, hintPrefix), target[:]...)
	dst = binary.BigEndian.AppendUint64(dst, uint64(since))
	dst = binary.BigEndian.AppendUint64(dst, k.Bucket)
	return AppendRangeKey(dst, k)
}

// hintKeyPrefixSize is the length of the part of a hint key that precedes the bucket.
const hintKeyPrefixSize = 1 + 16 + 8

// decodeHintKey is the inverse of appendHintKey. The returned key may alias b.
func decodeHintKey(b []byte) (Hint, error) {
	if len(b) < hintKeyPrefixSize+8 || b[0] != hintPrefix {
		return Hint{}, errors.New("invalid hint key")
	}
	h := Hint{Target: NodeID(b[1:17]), CreatedAt: causal.HLC(binary.BigEndian.Uint64(b[17:]))}
	var err error
	h.Key, err = DecodeRangeKey(binary.BigEndian.Uint64(b[hintKeyPrefixSize:]), b[hintKeyPrefixSize+8:])
	return h, err
}

// appendHintValue appends a hint's database value: the format byte, the checksum, kind, epoch and
// charge (Hint.QuotaUsedBytes).
func appendHintValue(dst, key []byte, kind hintKind, epoch uint64, charge int64) []byte {
	start := len(dst)
	dst = append(appendHeader(dst, hintFormat), byte(kind))
	dst = binary.AppendUvarint(dst, epoch)
	dst = binary.AppendUvarint(dst, uint64(charge))
	setChecksum(dst[start:], key)
	return dst
}

// decodeHint decodes a stored hint. The returned key may alias key.
func decodeHint(key, value []byte) (Hint, error) {
	h, err := decodeHintKey(key)
	if err != nil {
		return Hint{}, err
	}
	b, err := verifyHeader(key, value, hintFormat)
	if err != nil {
		return Hint{}, err
	}
	if len(b) == 0 {
		return Hint{}, errTruncated
	}
	if h.kind = hintKind(b[0]); h.kind != kindFallbackCopy && h.kind != kindHintOnly {
		return Hint{}, fmt.Errorf("unknown hint type %d", h.kind)
	}
	if h.Epoch, b, err = decodeUvarint(b[1:]); err != nil {
		return Hint{}, err
	}
	charge, b, err := decodeUvarint(b)
	if err != nil {
		return Hint{}, err
	}
	if charge > 1<<50 || len(b) > 0 {
		return Hint{}, errors.New("malformed size")
	}
	h.QuotaUsedBytes = int64(charge)
	return h, nil
}

// hintBounds returns the key range [start, end) of a target's hints.
func hintBounds(node NodeID) (start, end []byte) {
	start = append([]byte{hintPrefix}, node[:]...)
	return start, prefixEnd(start)
}

// hintQuotaBytes returns how many bytes of the hint quota one hint uses. The result includes
// stateBytes, the size of the item, if this node stores the item only as a fallback for the hint's
// target (kindFallbackCopy).
func hintQuotaBytes(kind hintKind, key []byte, stateBytes int) int64 {
	charge := int64(len(key)) + hintOverheadBytes
	if kind == kindFallbackCopy {
		charge += int64(stateBytes)
	}
	return charge
}
