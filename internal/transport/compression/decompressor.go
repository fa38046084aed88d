package compression

import (
	"bytes"
	"fmt"

	"github.com/klauspost/compress/zstd"

	"github.com/starling-db/starling/internal/transport/frames"
)

// magic begins every Zstandard frame. No plain frame begins with it, because its first byte would
// give Frame.acknowledged the wrong wire type.
const magic = "\x28\xb5\x2f\xfd"

// IsCompressed reports whether a message is a compressed frame.
func IsCompressed(message []byte) bool { return bytes.HasPrefix(message, []byte(magic)) }

// Decompressor decompresses the frames that one end of a connection receives. It is not safe for
// concurrent use.
type Decompressor struct {
	coders  *Coders
	history history
}

// NewDecompressor returns the Decompressor for a new connection.
func (c *Coders) NewDecompressor() *Decompressor { return &Decompressor{coders: c} }

// Decompress passes the plain form of a message, which may be plain already, to r. It returns
// frames.ErrTooLarge, before it allocates memory, if a compressed frame would exceed maxBytes, and
// frames.ErrMalformed if the frame is damaged. After an error, the connection must be closed.
func (d *Decompressor) Decompress(message []byte, maxBytes int, r frames.Receiver) error {
	if !IsCompressed(message) {
		return r.Decode(message)
	}
	size, err := plainSize(message, maxBytes)
	if err != nil {
		return err
	}
	buf := frames.Buffers().Get(size)
	defer frames.Buffers().Put(buf)
	plain, err := d.decode(message, (*buf)[:0:size])
	if err != nil {
		return fmt.Errorf("%w: decompress: %w", frames.ErrMalformed, err)
	}
	d.history.add(plain)
	return r.Decode(plain)
}

// plainSize returns the size that a compressed frame declares. The decoder holds the frame to it.
func plainSize(message []byte, maxBytes int) (int, error) {
	var h zstd.Header
	if err := h.Decode(message); err != nil {
		return 0, fmt.Errorf("%w: decompress: %w", frames.ErrMalformed, err)
	}
	switch {
	case !h.HasFCS || !h.HasCheckSum:
		return 0, fmt.Errorf("%w: a compressed frame must have a content size and a checksum", frames.ErrMalformed)
	case h.FrameContentSize > uint64(maxBytes):
		return 0, fmt.Errorf("%w: %d bytes after decompression (maximum %d)",
			frames.ErrTooLarge, h.FrameContentSize, maxBytes)
	}
	return int(h.FrameContentSize), nil
}

// decode appends the contents of message to dst, and fails if they exceed its capacity.
func (d *Decompressor) decode(message, dst []byte) (plain []byte, err error) {
	keep := max(len(message), cap(dst)) <= maxRetainedBytes
	err = d.coders.decoders.with(keep, func(z *zstd.Decoder) error {
		if err := z.ResetWithOptions(nil, zstd.WithDecoderDictRaw(0, d.history)); err != nil {
			return err
		}
		plain, err = z.DecodeAll(message, dst)
		return err
	})
	return plain, err
}
