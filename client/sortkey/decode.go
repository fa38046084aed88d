package sortkey

import (
	"errors"
	"fmt"
	"math"
	"time"
)

// ErrMalformed indicates that a sort key is not an encoding of the requested elements.
var ErrMalformed = errors.New("malformed sort key")

// Decoder reads the elements of a sort key in order. After an error, its methods return zero values.
// Call [Decoder.Finish] to check for errors.
type Decoder struct {
	key     []byte
	offset  int
	xorMask byte // XORed with each byte read; 0xff for a descending element, otherwise 0
	err     error
}

// NewDecoder returns a Decoder for key. The Decoder retains key and does not modify it.
func NewDecoder(key []byte) *Decoder { return &Decoder{key: key} }

// Descending declares that the next element was encoded with [Descending], and returns d.
func (d *Decoder) Descending() *Decoder {
	d.xorMask = ^d.xorMask
	return d
}

// Uint reads an element encoded by [Uint].
func (d *Decoder) Uint() uint64 { return endElement(d, d.read(8)) }

// Int reads an element encoded by [Int].
func (d *Decoder) Int() int64 { return endElement(d, int64(d.read(8)^signBit)) }

// Float reads an element encoded by [Float].
func (d *Decoder) Float() float64 {
	bits := d.read(8)
	v := math.Float64frombits(^bits)
	if bits&signBit != 0 {
		v = math.Float64frombits(bits ^ signBit)
	}
	if orderedBits(v) != bits {
		d.fail("noncanonical zero or NaN")
	}
	return endElement(d, v)
}

// Time reads an element encoded by [Time], and returns it in UTC.
func (d *Decoder) Time() time.Time {
	seconds, nanos := int64(d.read(8)^signBit), int64(d.read(4))
	if nanos >= int64(time.Second) {
		d.fail("nanoseconds out of range")
	}
	return endElement(d, time.Unix(seconds, nanos).UTC())
}

// Text reads an element encoded by [Text].
func (d *Decoder) Text() string {
	var text []byte
	for d.err == nil {
		c := byte(d.read(1))
		if c == 0 {
			marker := d.read(1)
			if marker == endOfString {
				break
			}
			if marker != escapedZero {
				d.fail("invalid escape sequence")
			}
		}
		text = append(text, c)
	}
	return endElement(d, string(text))
}

// Finish returns an error that matches [ErrMalformed] if an element was invalid, or if the key has
// unread bytes.
func (d *Decoder) Finish() error {
	if d.offset < len(d.key) {
		d.fail("unread data")
	}
	return d.err
}

// read returns the next n bytes as a big-endian number.
func (d *Decoder) read(n int) (v uint64) {
	if len(d.key)-d.offset < n {
		d.fail("incomplete element")
		return 0
	}
	for _, c := range d.key[d.offset:][:n] {
		v = v<<8 | uint64(c^d.xorMask)
	}
	d.offset += n
	return v
}

// fail records the first error.
func (d *Decoder) fail(problem string) {
	if d.err == nil {
		d.err = fmt.Errorf("%w: %s after %d of %d bytes", ErrMalformed, problem, d.offset, len(d.key))
	}
}

// endElement finishes reading an element and clears the effect of Decoder.Descending. It returns v,
// or the zero value if decoding has failed.
func endElement[T any](d *Decoder, v T) (zero T) {
	if d.xorMask = 0; d.err != nil {
		return zero
	}
	return v
}
