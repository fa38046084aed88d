// Package sortkey encodes numbers, times, strings and tuples as sort keys. Queries order sort keys
// bytewise, and each encoding makes that order equal to the order of the values.
//
// Encodings carry no type information, so keys that are compared must have the same type at each
// position of a tuple. Within one type, no encoded value is a prefix of another. To find all tuples
// that start with certain elements, you can therefore use those elements as a query's prefix.
//
// The encodings are stable across releases. Every function returns a new slice.
package sortkey

import (
	"encoding/binary"
	"math"
	"slices"
	"time"
)

const (
	signBit = 1 << 63

	// In an encoded string, each zero byte is followed by one of these markers.
	endOfString = 0x01
	escapedZero = 0xff
)

// Uint encodes v as 8 big-endian bytes.
func Uint(v uint64) []byte { return binary.BigEndian.AppendUint64(nil, v) }

// Int encodes v as 8 big-endian bytes in two's complement, with the sign bit inverted.
func Int(v int64) []byte { return Uint(uint64(v) ^ signBit) }

// Float encodes v as 8 big-endian bytes in IEEE 754 format. If v is negative, all bits are
// inverted. Otherwise the sign bit is set. The order is that of [cmp.Compare]: negative zero equals
// zero, and every NaN is encoded as 8 zero bytes and sorts first.
func Float(v float64) []byte { return Uint(orderedBits(v)) }

// orderedBits maps v to an integer such that the integers sort in the same order as the floats.
func orderedBits(v float64) uint64 {
	switch {
	case math.IsNaN(v):
		return 0
	case v < 0:
		return ^math.Float64bits(v)
	}
	return math.Float64bits(v) | signBit
}

// Time encodes t as the [Int] of its Unix seconds, followed by its nanoseconds as 4 big-endian bytes.
// It discards the location and the monotonic clock reading.
func Time(t time.Time) []byte {
	return binary.BigEndian.AppendUint32(Int(t.Unix()), uint32(t.Nanosecond()))
}

// Text encodes s, which may contain any bytes, by replacing each 0x00 with 0x00 0xff and appending
// 0x00 0x01. Strings are ordered bytewise.
func Text(s string) []byte {
	b := make([]byte, 0, len(s)+2)
	for i := range len(s) {
		if b = append(b, s[i]); s[i] == 0 {
			b = append(b, escapedZero)
		}
	}
	return append(b, 0, endOfString)
}

// Descending reverses the order of an encoded element by inverting all of its bits.
func Descending(element []byte) []byte {
	b := make([]byte, len(element))
	for i, c := range element {
		b[i] = ^c
	}
	return b
}

// Tuple concatenates encoded elements. Tuples are ordered by their first differing element, and a
// tuple sorts after its prefixes.
func Tuple(elements ...[]byte) []byte { return slices.Concat(elements...) }
