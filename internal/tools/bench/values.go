package bench

import (
	"encoding/binary"
	"math/rand/v2"
)

// numValueOffsets is the number of offsets in a ValueGenerator's block of random bytes at which a
// generated value can start.
const numValueOffsets = 1 << 20

// ValueGenerator generates incompressible values of a fixed size. Each is a slice of one shared
// block of random bytes, so generating it adds no cost to the operation. It is safe for concurrent
// use.
type ValueGenerator struct {
	randomBytes []byte // random bytes from which all values are sliced
	size        int    // size of each value in bytes
}

// NewValueGenerator returns a generator of values of size bytes. size must not be negative.
func NewValueGenerator(size int, seed uint64) *ValueGenerator {
	rng := rand.NewPCG(seed, valueRNGStream)
	block := make([]byte, 0, size+numValueOffsets+8)
	for len(block) < size+numValueOffsets {
		block = binary.LittleEndian.AppendUint64(block, rng.Uint64())
	}
	return &ValueGenerator{randomBytes: block[:size+numValueOffsets], size: size}
}

func (v *ValueGenerator) randomValue(rng *rand.Rand) []byte {
	at := rng.IntN(numValueOffsets)
	return v.randomBytes[at : at+v.size : at+v.size]
}

// InitialValue returns the initial value of an item. The caller must not modify it.
func (v *ValueGenerator) InitialValue(item uint64) []byte {
	at := fnvHash(item) % numValueOffsets
	return v.randomBytes[at : at+uint64(v.size) : at+uint64(v.size)]
}

// All PCG generators of a run share one seed and differ in their stream number. Each worker uses
// its index as its stream number. The generators of values and of arrival times use these numbers,
// which no worker index can reach.
const (
	valueRNGStream   = 1 << 63
	arrivalRNGStream = 1<<63 + 1
)
