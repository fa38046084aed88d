package archive

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math"
)

var errMalformed = errors.New("malformed")

// decoder consumes bytes from the front of b. Its first error is sticky: later reads return zero
// values.
type decoder struct {
	b   []byte
	err error
}

func (d *decoder) fail(format string, args ...any) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: "+format, append([]any{errMalformed}, args...)...)
	}
	d.b = nil
}

// take consumes and returns the next n bytes, without copying them.
func (d *decoder) take(n int) []byte {
	if n > len(d.b) {
		d.fail("unexpected end of data: %d bytes are missing", n-len(d.b))
		return nil
	}
	out := d.b[:n:n]
	d.b = d.b[n:]
	return out
}

func (d *decoder) uint64() uint64 {
	if b := d.take(8); b != nil {
		return binary.BigEndian.Uint64(b)
	}
	return 0
}

func (d *decoder) uint16() uint16 {
	if b := d.take(2); b != nil {
		return binary.BigEndian.Uint16(b)
	}
	return 0
}

// uvarint reads a minimally encoded varint that must not exceed maxValue.
func (d *decoder) uvarint(maxValue uint64) uint64 {
	v, n := binary.Uvarint(d.b)
	if n <= 0 || n > 1 && d.b[n-1] == 0 || v > maxValue {
		d.fail("expected a varint with a value of at most %d", maxValue)
		return 0
	}
	d.b = d.b[n:]
	return v
}

// listLen reads the length of a list whose elements take at least minSize bytes each. It fails if
// the remaining input is too short for such a list.
func (d *decoder) listLen(minSize int) int { return int(d.uvarint(uint64(len(d.b) / minSize))) }

// bytes reads a byte string that is prefixed with its length as a varint.
func (d *decoder) bytes() []byte { return d.take(int(d.uvarint(math.MaxInt32))) }

// blockSizes decodes the number of blocks and the size in bytes of each, as written by AppendBlockSizes.
func (d *decoder) blockSizes() []int {
	sizes := make([]int, d.listLen(1))
	for i := range sizes {
		sizes[i] = int(d.uvarint(maxBlockSize))
	}
	return sizes
}
