package frames

import (
	"math/bits"
	"sync"

	"google.golang.org/grpc/mem"
)

const (
	// Buffers of 2^minBufferLog2 to 2^maxBufferLog2 bytes are pooled. The maximum must not exceed
	// wire.MaxCopiedBytes: a message decoded from a larger buffer may point into that buffer, so
	// the buffer cannot be reused.
	minBufferLog2 = 10
	maxBufferLog2 = 20
)

// buffers is the pool for frame buffers. It replaces gRPC's default pool, which zeroes every buffer
// and rounds sizes above 32 KiB up to 1 MiB.
var buffers bufferPool

// Buffers returns the pool of frame buffers. Its Put ignores a buffer that a decoded message may
// point into.
func Buffers() mem.BufferPool { return &buffers }

type bufferPool struct {
	bySize [maxBufferLog2 - minBufferLog2 + 1]sync.Pool // *[]byte, one pool per power of two
}

var _ mem.BufferPool = (*bufferPool)(nil)

// Get returns a buffer of the given length. Its contents are not zeroed.
func (p *bufferPool) Get(length int) *[]byte {
	size := max(bits.Len(uint(max(length-1, 0))), minBufferLog2)
	if size > maxBufferLog2 {
		b := make([]byte, length)
		return &b
	}
	b, _ := p.bySize[size-minBufferLog2].Get().(*[]byte)
	if b == nil {
		fresh := make([]byte, 1<<size)
		b = &fresh
	}
	*b = (*b)[:length]
	return b
}

// Put returns a buffer obtained from Get to the pool.
func (p *bufferPool) Put(b *[]byte) {
	if size := bits.Len(uint(cap(*b))) - 1; size >= minBufferLog2 && size <= maxBufferLog2 && cap(*b) == 1<<size {
		p.bySize[size-minBufferLog2].Put(b)
	}
}
