// Package bufpool recycles byte buffers and other slices that have one owner at a time.
//
// In builds with invariant checks, Release overwrites the buffer, so that any later use of its bytes
// fails visibly, and a second Release panics.
package bufpool

import (
	"math/bits"
	"sync"

	"github.com/starling-db/starling/internal/base/invariants"
)

// Capacities are powers of two from 1<<minClass to 1<<maxClass. Larger buffers are not recycled.
const (
	minClass = 12
	maxClass = 21
)

// poison is the value of every byte of a released buffer in builds with invariant checks.
const poison = 0xdb

var pools [maxClass + 1]sync.Pool

// Buffer is a byte slice on loan from the pool. A Buffer that is never released is garbage collected.
type Buffer struct {
	bytes    []byte
	released bool
}

// Get returns a buffer of the given size, with arbitrary contents.
func Get(size int) *Buffer {
	class := max(bits.Len(uint(max(size, 1)-1)), minClass)
	if class > maxClass {
		return &Buffer{bytes: make([]byte, size)}
	}
	b, ok := pools[class].Get().(*Buffer)
	if !ok {
		return &Buffer{bytes: make([]byte, size, 1<<class)}
	}
	b.bytes, b.released = b.bytes[:size], false
	return b
}

// Bytes returns the buffer's memory, which is valid until Release.
func (b *Buffer) Bytes() []byte {
	if invariants.Enabled && b.released {
		invariants.Failf("a buffer is used after its release")
	}
	return b.bytes
}

// Release recycles the buffer. Nothing may refer to its bytes any longer. b may be nil.
func (b *Buffer) Release() {
	if b == nil {
		return
	}
	if invariants.Enabled {
		for i := range b.Bytes() {
			b.bytes[i] = poison
		}
	}
	b.released = true
	if class := bits.Len(uint(cap(b.bytes) - 1)); class <= maxClass {
		pools[class].Put(b)
	}
}
