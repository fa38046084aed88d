package wire

import (
	"encoding/binary"
	"errors"
	"slices"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Writer encodes a message back to front, last field first, so that the length of each nested
// message is known when its prefix is written. The zero Writer only computes the size (the
// sizing pass). Zero-valued fields are omitted.
type Writer struct {
	b []byte // output buffer of the exact size; nil when sizing
	// pos is the offset in the encoded message at which the output so far begins. It decreases with
	// each write. When only computing the size, pos starts at 0, so -pos is the size so far.
	pos int
	err error

	// If borrowLargeFields is set, a bytes field larger than MaxCopiedBytes is borrowed: the
	// field's own slice is added to parts instead of being copied into b. See EncodeParts.
	borrowLargeFields bool
	// borrowedBytes is the total size of the borrowed fields that come before pos in the message.
	// Those fields take no space in b, so offset pos corresponds to b[pos-borrowedBytes]. When only
	// computing the size, borrowedBytes counts down from 0, like pos.
	borrowedBytes int
	// parts holds the finished slices of the output in reverse order.
	parts [][]byte
}

// MaxCopiedBytes is the size above which EncodeParts and Unmarshal alias data instead of copying it.
const MaxCopiedBytes = 1 << 20

// NewWriter returns a writer that fills b, whose length must be the size from the sizing pass.
func NewWriter(b []byte) Writer { return Writer{b: b, pos: len(b)} }

// EncodeParts returns the message that encode writes as a list of slices to be sent in order. A bytes
// field above MaxCopiedBytes is not copied, but becomes one of the slices. It calls encode twice.
func EncodeParts(encode func(*Writer)) ([][]byte, error) {
	sizer := Writer{borrowLargeFields: true}
	encode(&sizer)
	w := Writer{
		b: make([]byte, sizer.borrowedBytes-sizer.pos), pos: -sizer.pos,
		borrowLargeFields: true, borrowedBytes: -sizer.borrowedBytes,
	}
	encode(&w)
	parts := append(w.parts, w.b)
	slices.Reverse(parts)
	return parts, w.err
}

// Pos returns the offset at which the output so far begins. In the sizing pass, it is the negated size.
func (w *Writer) Pos() int { return w.pos }

// Err returns the errors that have occurred. If there are any, the output must be discarded.
func (w *Writer) Err() error { return w.err }

// encodedTail returns the tail of w.b that starts at w.pos. To prepend n bytes, a caller lowers w.pos
// by n and fills the start of this slice.
func (w *Writer) encodedTail() []byte { return w.b[w.pos-w.borrowedBytes:] }

// VarintField writes field num unless v is zero.
func (w *Writer) VarintField(num byte, v uint64) {
	if v != 0 {
		w.varint(v)
		w.tag(num, wireVarint)
	}
}

// BoolField writes field num if v is true.
func (w *Writer) BoolField(num byte, v bool) {
	if v {
		w.VarintField(num, 1)
	}
}

// Fixed64Field writes field num unless v is zero.
func (w *Writer) Fixed64Field(num byte, v uint64) {
	if v != 0 {
		w.Fixed64(v)
		w.tag(num, wireFixed64)
	}
}

// Fixed64 writes v without a tag, as an element of a packed list.
func (w *Writer) Fixed64(v uint64) {
	w.pos -= 8
	if w.b != nil {
		binary.LittleEndian.PutUint64(w.encodedTail(), v)
	}
}

// BytesField writes field num unless v is empty.
func (w *Writer) BytesField(num byte, v []byte) {
	if len(v) > 0 {
		w.BytesFieldEvenIfEmpty(num, v)
	}
}

// BytesFieldEvenIfEmpty writes a bytes field even if it is empty.
func (w *Writer) BytesFieldEvenIfEmpty(num byte, v []byte) {
	end := w.pos
	w.PrependRaw(v)
	w.PrependHeader(num, end)
}

// StringField writes field num unless v is empty. Invalid UTF-8 is an error.
func (w *Writer) StringField(num byte, v string) {
	if v == "" {
		return
	}
	if !utf8.ValidString(v) {
		w.err = errors.Join(w.err, errors.New("string is not valid UTF-8"))
	}
	end := w.pos
	if w.pos -= len(v); w.b != nil {
		copy(w.encodedTail(), v)
	}
	w.PrependHeader(num, end)
}

// writeNested writes m as field num using the standard codec. A nil m is omitted.
func writeNested[M any, P interface {
	*M
	proto.Message
}](w *Writer, num byte, m P) {
	if m != nil {
		end := w.pos
		w.EncodeSlowPath(m)
		w.PrependHeader(num, end)
	}
}

// PrependHeader turns the bytes between offsets w.Pos() and end into a length-delimited field, by
// prepending their length and the tag for field number num.
func (w *Writer) PrependHeader(num byte, end int) {
	w.varint(uint64(end - w.pos))
	w.tag(num, wireBytes)
}

// PrependLongHeader is like PrependHeader for an encoded tag, whose field number may exceed 15.
func (w *Writer) PrependLongHeader(tag []byte, end int) {
	w.varint(uint64(end - w.pos))
	w.PrependRaw(tag)
}

// PrependRaw writes bytes that are already encoded.
func (w *Writer) PrependRaw(v []byte) {
	if w.borrowLargeFields && len(v) > MaxCopiedBytes {
		if w.b != nil {
			w.parts, w.b = append(w.parts, w.encodedTail(), v), w.b[:w.pos-w.borrowedBytes]
		}
		w.pos, w.borrowedBytes = w.pos-len(v), w.borrowedBytes-len(v)
		return
	}
	w.pos -= len(v)
	if w.b != nil {
		copy(w.encodedTail(), v)
	}
}

func (w *Writer) varint(v uint64) {
	w.pos -= protowire.SizeVarint(v)
	if w.b != nil {
		binary.PutUvarint(w.encodedTail(), v)
	}
}

// tag writes a one-byte tag. num must be below 16.
func (w *Writer) tag(num, kind byte) {
	w.pos--
	if w.b != nil {
		w.encodedTail()[0] = num<<3 | kind
	}
}

// EncodeSlowPath encodes m with the standard codec, reusing the sizes cached during the sizing
// pass.
func (w *Writer) EncodeSlowPath(m proto.Message) {
	o := proto.MarshalOptions{UseCachedSize: w.b != nil}
	size := o.Size(m)
	w.pos -= size
	if w.b == nil {
		return
	}
	b, err := o.MarshalAppend(w.encodedTail()[:0:size], m)
	if err == nil && len(b) != size {
		err = errors.New("message was modified while it was being encoded")
	}
	w.err = errors.Join(w.err, err)
}
