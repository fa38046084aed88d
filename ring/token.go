package ring

import (
	"encoding/binary"
	"fmt"
	"math/bits"
)

// Token is a position on the consistent hashing ring. The highest token wraps around to 0.
type Token uint64

// String formats the token as 16 hexadecimal digits.
func (t Token) String() string { return fmt.Sprintf("%016x", uint64(t)) }

// Constants of the x64 variant of murmur3-128, which Austin Appleby placed in the public domain.
const (
	murmurC1 = 0x87c37b91114253d5
	murmurC2 = 0x4cf5ad432745937f
)

// TokenOf returns the token of a partition key in a bucket. It is the first half of murmur3-128
// (x64, seed 0) over the 8-byte big-endian bucket ID followed by the key. The function is part of
// the on-disk format and must not change.
//
// The hash runs for every request, so it is implemented here instead of imported. The murmur3
// library that the tests use as a reference lets its input escape to the heap, and also reads words
// in native byte order.
func TokenOf(bucket uint64, partitionKey []byte) Token {
	var h1, h2 uint64
	// k1 and k2 are the halves of a 16-byte block. The bucket ID is the first half of the first
	// block.
	k1, k2 := bits.ReverseBytes64(bucket), uint64(0)
	rest := partitionKey
	for {
		if len(rest) < 8 {
			k2 = readPartialWord(rest)
			break
		}
		k2, rest = binary.LittleEndian.Uint64(rest), rest[8:]
		h1 ^= mixK1(k1)
		h1 = (bits.RotateLeft64(h1, 27)+h2)*5 + 0x52dce729
		h2 ^= mixK2(k2)
		h2 = (bits.RotateLeft64(h2, 31)+h1)*5 + 0x38495ab5
		if len(rest) < 8 {
			k1, k2 = readPartialWord(rest), 0
			break
		}
		k1, rest = binary.LittleEndian.Uint64(rest), rest[8:]
	}
	// The tail block is partial and may be empty. Missing words are zero, and have no effect
	// because mixK1 and mixK2 map zero to zero.
	size := uint64(8 + len(partitionKey))
	h1 ^= mixK1(k1) ^ size
	h2 ^= mixK2(k2) ^ size
	h1 += h2
	h2 += h1
	return Token(fmix64(h1) + fmix64(h2))
}

// mixK1 scrambles the first 8 bytes of a 16-byte murmur3 block.
func mixK1(k uint64) uint64 { return bits.RotateLeft64(k*murmurC1, 31) * murmurC2 }

// mixK2 scrambles the last 8 bytes of a 16-byte murmur3 block.
func mixK2(k uint64) uint64 { return bits.RotateLeft64(k*murmurC2, 33) * murmurC1 }

// readPartialWord decodes fewer than 8 bytes as a little-endian integer.
func readPartialWord(b []byte) uint64 {
	var k uint64
	for i, c := range b {
		k |= uint64(c) << (8 * i)
	}
	return k
}

// fmix64 is the murmur3 finalizer. It makes every bit of h affect every bit of the result.
func fmix64(h uint64) uint64 {
	h = (h ^ h>>33) * 0xff51afd7ed558ccd
	h = (h ^ h>>33) * 0xc4ceb9fe1a85ec53
	return h ^ h>>33
}
