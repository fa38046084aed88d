// Package strict decodes canonical binary encodings, in which each value has exactly one valid
// form. Its [Reader] rejects non-minimal varints, out-of-range values and trailing bytes.
package strict

import (
	"encoding/binary"
	"fmt"
)

// Error reports where and why decoding failed.
type Error struct {
	// Sentinel is the sentinel error for the format being decoded. It can be matched with
	// errors.Is.
	Sentinel error
	// Offset is the position of the first invalid byte.
	Offset int
	// Reason describes the problem.
	Reason string
}

func (e *Error) Error() string {
	return fmt.Sprintf("%v: at byte %d: %s", e.Sentinel, e.Offset, e.Reason)
}

// Unwrap returns e.Sentinel.
func (e *Error) Unwrap() error { return e.Sentinel }

// Reader decodes B starting at offset Off. Its error is sticky: the first failure sets Err to an
// [*Error] with the reader's Sentinel, and later reads return zero values. The field argument of
// each method names the value in error messages.
type Reader struct {
	B        []byte // the input
	Off      int    // offset in B of the next byte to read
	Sentinel error  // the error that every decoding failure wraps
	Err      error  // the first decoding failure, or nil
}

// Fail records an error at the current offset, unless one is already recorded.
func (r *Reader) Fail(format string, args ...any) { r.FailAt(r.Off, format, args...) }

// FailAt is like [Reader.Fail] for the given offset.
func (r *Reader) FailAt(off int, format string, args ...any) {
	if r.Err == nil {
		r.Err = &Error{Sentinel: r.Sentinel, Offset: off, Reason: fmt.Sprintf(format, args...)}
	}
}

// Bytes returns the next n bytes, which alias B. It returns nil on error.
func (r *Reader) Bytes(field string, n int) []byte {
	if remaining := len(r.B) - r.Off; n > remaining {
		r.Fail("%s needs %d bytes, but only %d remain", field, n, remaining)
	}
	if r.Err != nil {
		return nil
	}
	r.Off += n
	return r.B[r.Off-n : r.Off : r.Off]
}

// Byte returns the next byte.
func (r *Reader) Byte(field string) byte {
	if b := r.Bytes(field, 1); b != nil {
		return b[0]
	}
	return 0
}

// Uvarint returns the next varint, which must be minimally encoded and in [minValue, maxValue].
func (r *Reader) Uvarint(field string, minValue, maxValue uint64) uint64 {
	if r.Err != nil {
		return 0
	}
	v, n := binary.Uvarint(r.B[r.Off:])
	switch {
	case n <= 0:
		r.Fail("%s: invalid varint", field)
	case n > 1 && r.B[r.Off+n-1] == 0:
		r.Fail("%s: varint is not minimally encoded", field)
	case v < minValue || v > maxValue:
		r.Fail("%s: got %d, must be %d to %d", field, v, minValue, maxValue)
	default:
		r.Off += n
		return v
	}
	return 0
}

// ExpectEOF records an error if any bytes remain unread.
func (r *Reader) ExpectEOF() {
	if remaining := len(r.B) - r.Off; remaining > 0 {
		r.Fail("%d unexpected trailing bytes", remaining)
	}
}
