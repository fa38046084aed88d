package compression

import (
	"fmt"

	"github.com/klauspost/compress/zstd"
	"google.golang.org/grpc/mem"

	"github.com/starling-db/starling/internal/transport/frames"
)

// Compressor compresses the frames that one end of a connection sends. It is not safe for concurrent
// use.
type Compressor struct {
	coders  *Coders
	history history
	policy  policy
}

// NewCompressor returns the Compressor for a new connection.
func (c *Coders) NewCompressor() *Compressor { return &Compressor{coders: c} }

// Compress takes ownership of an encoded frame, and returns the message to send: a shorter,
// compressed frame, or plain itself. The peer must receive all compressed frames, in order.
func (c *Compressor) Compress(plain mem.BufferSlice) (mem.BufferSlice, error) {
	size := plain.Len()
	if !c.policy.shouldTry(plain, size) {
		return plain, nil
	}
	compressed, err := c.encode(plain, size)
	if err != nil {
		plain.Free()
		compressed.Free()
		return nil, fmt.Errorf("compress a frame of %d bytes: %w", size, err)
	}
	c.policy.record(size, compressed.Len())
	if compressed.Len() >= size {
		compressed.Free()
		return plain, nil
	}
	for _, part := range plain {
		c.history.add(part.ReadOnlyData())
	}
	plain.Free()
	return compressed, nil
}

func (c *Compressor) encode(plain mem.BufferSlice, size int) (compressed mem.BufferSlice, err error) {
	err = c.coders.encoders.with(true, func(e *zstd.Encoder) error {
		if err := e.ResetWithOptions(nil, zstd.WithEncoderDictRaw(0, c.history)); err != nil {
			return err
		}
		e.ResetContentSize(mem.NewWriter(&compressed, frames.Buffers()), int64(size))
		for _, part := range plain {
			if _, err := e.Write(part.ReadOnlyData()); err != nil {
				return err
			}
		}
		return e.Close()
	})
	return compressed, err
}
