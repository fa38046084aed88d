package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/starling-db/starling/causal"
)

// Maximum key lengths, in bytes.
const (
	MaxPartitionKeyBytes = 64 << 10
	MaxSortKeyBytes      = 64 << 10
)

// minItemKeySize is the length of an item key up to and including its token.
const minItemKeySize = 1 + 8 + 8

// NodeID is a node's randomly generated identifier.
type NodeID = [16]byte

// Key identifies an item. Token must be the token that the ring derives from Bucket and Partition.
// The store orders items by Token and does not verify it.
type Key struct {
	Bucket, Token   uint64 // bucket ID, and the item's hash position on the ring
	Partition, Sort []byte // partition key and sort key
}

// Validate returns a *KeySizeError if a component of k is too long or the partition key is empty.
func (k Key) Validate() error {
	if n := len(k.Partition); n < 1 || n > MaxPartitionKeyBytes {
		return &KeySizeError{Part: "partition key", Size: n, Min: 1, Max: MaxPartitionKeyBytes}
	}
	if n := len(k.Sort); n > MaxSortKeyBytes {
		return &KeySizeError{Part: "sort key", Size: n, Max: MaxSortKeyBytes}
	}
	return nil
}

// AppendKey appends the database key of k to dst: 'd', the big-endian bucket and token, and the
// partition and sort keys in an order-preserving escaped form. Encoded keys sort by (bucket, token,
// partition, sort).
func AppendKey(dst []byte, k Key) []byte {
	// Reserve the usual size. A key that contains zero bytes needs more, because they are escaped.
	dst = slices.Grow(dst, 1+8+8+len(k.Partition)+2+len(k.Sort)+2)
	dst = append(dst, itemPrefix)
	dst = binary.BigEndian.AppendUint64(dst, k.Bucket)
	return AppendRangeKey(dst, k)
}

// DecodeKey is the inverse of AppendKey, and rejects any input that AppendKey cannot produce. The
// returned key may alias b.
func DecodeKey(b []byte) (Key, error) {
	if len(b) < 9 || b[0] != itemPrefix {
		return Key{}, errors.New("storage: invalid item key")
	}
	return DecodeRangeKey(binary.BigEndian.Uint64(b[1:]), b[9:])
}

// AppendRangeKey appends the token, partition key and sort key of k to dst. The result, called a
// range key, is the part of the database key that follows the bucket. Store.Range uses range keys
// for its bounds and results, and nodes send them over the network. They are unrelated to Pebble's
// range keys.
func AppendRangeKey(dst []byte, k Key) []byte {
	dst = binary.BigEndian.AppendUint64(dst, k.Token)
	dst = appendEscaped(dst, k.Partition)
	return appendEscaped(dst, k.Sort)
}

// ParseItemKey decodes a key produced by AppendRangeKey, for an item in the given bucket, into a
// causal.ItemKey.
func ParseItemKey(bucket uint64, key []byte) (causal.ItemKey, error) {
	k, err := DecodeRangeKey(bucket, key)
	if err != nil {
		return causal.ItemKey{}, err
	}
	return causal.ItemKey{Bucket: bucket, Partition: k.Partition, Sort: k.Sort}, nil
}

// DecodeRangeKey is the inverse of AppendRangeKey for a key in the given bucket. The returned key
// may alias b.
func DecodeRangeKey(bucket uint64, b []byte) (Key, error) {
	if len(b) < 8 {
		return Key{}, fmt.Errorf("storage: range key of %d bytes is too short", len(b))
	}
	k := Key{Bucket: bucket, Token: binary.BigEndian.Uint64(b)}
	var err error
	rest := b[8:]
	if k.Partition, rest, err = decodeEscaped(rest, MaxPartitionKeyBytes); err != nil {
		return Key{}, fmt.Errorf("storage: invalid partition key: %w", err)
	}
	if k.Sort, rest, err = decodeEscaped(rest, MaxSortKeyBytes); err != nil {
		return Key{}, fmt.Errorf("storage: invalid sort key: %w", err)
	}
	if len(rest) > 0 {
		return Key{}, fmt.Errorf("storage: %d trailing bytes after the range key", len(rest))
	}
	return k, k.Validate()
}

// HasPartitionPrefix reports whether the partition key in a key from AppendRangeKey begins with prefix. It
// does not decode or validate the key. Every key has the empty prefix.
func HasPartitionPrefix(rangeKey, prefix []byte) bool {
	at := 8 // after the token
	for _, b := range prefix {
		if at >= len(rangeKey) || rangeKey[at] != b {
			return false
		}
		at++
		if b == escapeByte {
			if at == len(rangeKey) || rangeKey[at] != escapedNul { // the partition key has ended
				return false
			}
			at++
		}
	}
	return true
}

// TokenRangeBounds returns the Store.Range bounds that select the tokens first through last,
// inclusive. A nil end is the end of the bucket.
func TokenRangeBounds(first, last uint64) (start, end []byte) {
	start = binary.BigEndian.AppendUint64(nil, first)
	if last < math.MaxUint64 {
		end = binary.BigEndian.AppendUint64(nil, last+1)
	}
	return start, end
}

// QueryBounds returns the Store.Range bounds that select the items with one partition key. from and
// to are the first and the last sort key, both inclusive; nil is unbounded.
func QueryBounds(token uint64, partition []byte, from, to *[]byte) (start, end []byte) {
	prefix := appendEscaped(binary.BigEndian.AppendUint64(nil, token), partition)
	start = bytes.Clone(prefix)
	if from != nil {
		start = appendEscaped(start, *from)
	}
	if to != nil {
		// The upper bound is exclusive, so use the immediate successor of the last key.
		return start, append(appendEscaped(prefix, *to), 0)
	}
	// The prefix ends with the terminator byte, so incrementing that byte yields the smallest
	// string greater than all strings with the prefix.
	prefix[len(prefix)-1]++
	return start, prefix
}

// Key components are escaped: a zero byte becomes 00 FF, and 00 01 terminates the string. Content
// therefore never looks like a terminator, and "a" sorts before "ab" no matter which key component
// follows.
const (
	escapeByte     = 0x00
	escapedNul     = 0xFF
	terminatorByte = 0x01
)

func appendEscaped(dst, s []byte) []byte {
	for {
		i := bytes.IndexByte(s, escapeByte)
		if i < 0 {
			dst = append(dst, s...)
			return append(dst, escapeByte, terminatorByte)
		}
		dst = append(dst, s[:i]...)
		dst = append(dst, escapeByte, escapedNul)
		s = s[i+1:]
	}
}

// decodeEscaped decodes the string at the start of b and returns the remaining bytes. The result
// aliases b if it contains no zero bytes.
func decodeEscaped(b []byte, limit int) (s, rest []byte, err error) {
	var copied []byte
	for start := 0; ; {
		i := bytes.IndexByte(b[start:], escapeByte)
		if i < 0 || start+i+1 >= len(b) {
			return nil, nil, errors.New("missing terminator")
		}
		i += start
		if len(copied)+i-start > limit {
			return nil, nil, fmt.Errorf("longer than %d bytes", limit)
		}
		switch b[i+1] {
		case terminatorByte:
			if copied == nil {
				return b[:i:i], b[i+2:], nil
			}
			return append(copied, b[start:i]...), b[i+2:], nil
		case escapedNul:
			copied = append(copied, b[start:i]...)
			copied = append(copied, 0)
			start = i + 2
		default:
			return nil, nil, fmt.Errorf("invalid byte %#x after an escape byte", b[i+1])
		}
	}
}
