package rows

import (
	"bufio"
	"bytes"
	"compress/flate"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/klauspost/compress/zstd"
)

// maxZstdWindow limits the memory that decompressing a zstd file may require. The zstd command has the
// same default limit.
const maxZstdWindow = 128 << 20

// maxNestedZstdWindow applies to a zstd file inside another one. Each layer allocates the window that
// it declares, however short it is. zstd exceeds this size only with --long or --ultra.
const maxNestedZstdWindow = 8 << 20

// maxCompressionLayers limits nested compression, because each layer needs its own decoder.
const maxCompressionLayers = 3

// isZstd reports whether head starts with a zstd frame. That can be a skippable frame, as pzstd writes it.
func isZstd(head []byte) bool {
	isSkippable := len(head) >= 4 && head[0]&0xf0 == 0x50 && string(head[1:4]) == "\x2a\x4d\x18"
	return isSkippable || bytes.HasPrefix(head, []byte("\x28\xb5\x2f\xfd"))
}

// decompressor adds the cause and the remedy to the errors of a decoder.
type decompressor struct {
	decoder   io.Reader
	format    string
	maxWindow uint64 // only for zstd
	// err is returned again by every later read, because format detection ignores errors.
	err error
}

// Read implements io.Reader.
func (d *decompressor) Read(p []byte) (n int, err error) {
	if d.err == nil {
		if n, err = d.decoder.Read(p); err != nil {
			d.err = d.explain(err)
		}
	}
	return n, d.err
}

// explain does not wrap err, so that the decoder of an inner layer does not take it for its own.
func (d *decompressor) explain(err error) error {
	switch {
	case errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the %s file is truncated (%v): download or create it again", d.format, err)
	case errors.Is(err, errNoBgzipEnd):
		return errors.New("the bgzip file is truncated (it has no end-of-file block): download or create it again, " +
			"or decompress it first with gzip -d if you know that it is complete")
	case errors.Is(err, zstd.ErrWindowSizeExceeded), errors.Is(err, zstd.ErrDecoderSizeExceeded):
		return fmt.Errorf("the zstd file declares a window of more than %d MiB, or is corrupt: "+
			"decompress it first with zstd -d --long=31", d.maxWindow>>20)
	case errors.Is(err, zstd.ErrUnknownDictionary):
		return errors.New("the zstd file needs a dictionary: decompress it first with zstd -d -D DICTIONARY")
	case errors.Is(err, errAfterGzip), errors.Is(err, zstd.ErrMagicMismatch):
		return fmt.Errorf("the %s file has other data after its end: remove that data, or create the file again", d.format)
	case errors.Is(err, gzip.ErrHeader):
		return errors.New("the gzip file is corrupt, or has a name or comment of 512 bytes or more: " +
			"decompress it first with gzip -d")
	case errors.Is(err, gzip.ErrChecksum), errors.As(err, new(flate.CorruptInputError)),
		errors.Is(err, zstd.ErrCRCMismatch),
		strings.HasPrefix(err.Error(), "match offset"): // the zstd decoder has no type for this error
		return fmt.Errorf("the %s file is corrupt (%v), so the rows read so far may be wrong: "+
			"download or create it again", d.format, err)
	case errors.Is(err, io.EOF):
		return err
	}
	return fmt.Errorf("failed to decompress the %s file: %w", d.format, err)
}

func openZstd(in *bufio.Reader, maxWindow uint64) (io.Reader, error) {
	z, err := zstd.NewReader(in, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return nil, fmt.Errorf("failed to decompress the file: %w", err)
	}
	return &decompressor{decoder: z, format: "zstd", maxWindow: maxWindow}, nil
}

func openGzip(in *bufio.Reader) io.Reader {
	return &decompressor{decoder: &gzipReader{in: in}, format: "gzip"}
}
