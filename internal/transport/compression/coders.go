// Package compression compresses the frames of a peer connection with Zstandard.
//
// A compressed frame is one Zstandard frame with a content size and a checksum. Its raw dictionary is
// the history: the last 16 KiB of the earlier compressed frames in the same direction, as they were
// before compression. A single small document therefore shrinks almost as much as a batch. Plain
// frames do not enter the history, so a sender may leave any frame uncompressed.
//
// A connection owns only its histories. It borrows an encoder or a decoder, which are far larger, for
// one frame at a time.
package compression

import (
	"slices"
	"sync"

	"github.com/klauspost/compress/zstd"
)

const (
	// maxCoders is the number of encoders, and of decoders, that one Coders may create.
	maxCoders = 4
	// windowBytes is the maximum distance of a match within a frame.
	windowBytes = 256 << 10
	// maxRetainedBytes is the size of the largest frame after which a decoder is reused. An idle decoder
	// keeps pointers into its last frame.
	maxRetainedBytes = 1 << 20
)

// Coders holds the encoders and decoders that connections share. It creates them on demand. It is
// safe for concurrent use.
type Coders struct {
	encoders lender[*zstd.Encoder]
	decoders lender[*zstd.Decoder]
}

// NewCoders returns an empty Coders.
func NewCoders() *Coders {
	return &Coders{
		encoders: lender[*zstd.Encoder]{create: newEncoder, slots: make(chan struct{}, maxCoders)},
		decoders: lender[*zstd.Decoder]{create: newDecoder, slots: make(chan struct{}, maxCoders)},
	}
}

// With a concurrency of 1, encoders and decoders start no goroutines and need not be closed.
func newEncoder() (*zstd.Encoder, error) {
	return zstd.NewWriter(nil, zstd.WithEncoderConcurrency(1), zstd.WithEncoderLevel(zstd.SpeedFastest),
		zstd.WithWindowSize(windowBytes), zstd.WithLowerEncoderMem(true), zstd.WithAllLitEntropyCompression(true))
}

func newDecoder() (*zstd.Decoder, error) {
	return zstd.NewReader(nil, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes),
		zstd.WithDecodeAllCapLimit(true))
}

// lender is a bounded free list.
type lender[T any] struct {
	create func() (T, error)
	slots  chan struct{} // a semaphore with one element for each value in use

	mu   sync.Mutex
	idle []T
}

// with calls use with a value that no other caller holds, and waits if all are in use. The wait has
// no deadline, so use must not block. Unless keep is set, the value is dropped afterwards.
func (l *lender[T]) with(keep bool, use func(T) error) error {
	l.slots <- struct{}{}
	defer func() { <-l.slots }()
	v, err := l.take()
	if err != nil {
		return err
	}
	if keep {
		defer l.put(v)
	}
	return use(v)
}

func (l *lender[T]) put(v T) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.idle = append(l.idle, v)
}

func (l *lender[T]) take() (T, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.idle) == 0 {
		return l.create()
	}
	last := len(l.idle) - 1
	v := l.idle[last]
	l.idle = slices.Delete(l.idle, last, last+1)
	return v, nil
}
