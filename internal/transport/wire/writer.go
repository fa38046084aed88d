package wire

import (
	"encoding/binary"
	"errors"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// writer encodes a message back to front, last field first, so that the length of each nested
// message is known when its prefix is written. With a nil buffer it only computes the size.
// Zero-valued fields are omitted.
type writer struct {
	b   []byte // output buffer of the exact size; nil when sizing
	pos int    // start of the written bytes in the message; when sizing, the negated size
	err error

	// If borrow is set, large byte fields are left out of b; see EncodeParts. borrowedBytes is the size
	// of those that precede pos or, when sizing, the negated size of those that follow it.
	borrow        bool
	borrowedBytes int
	parts         [][]byte // the message from the first borrowed field on, last part first
}

// MaxCopiedBytes is the size above which EncodeParts and Unmarshal alias data instead of copying it.
const MaxCopiedBytes = 1 << 20

// written returns the part of b from the current position on.
func (w *writer) written() []byte { return w.b[w.pos-w.borrowedBytes:] }

func (w *writer) varintField(num byte, v uint64) {
	if v != 0 {
		w.varint(v)
		w.tag(num, varint)
	}
}

func (w *writer) boolField(num byte, v bool) {
	if v {
		w.varintField(num, 1)
	}
}

func (w *writer) fixed64Field(num byte, v uint64) {
	if v == 0 {
		return
	}
	w.pos -= 8
	if w.b != nil {
		binary.LittleEndian.PutUint64(w.written(), v)
	}
	w.tag(num, fixed64)
}

func (w *writer) bytesField(num byte, v []byte) {
	if len(v) > 0 {
		w.bytesFieldEvenIfEmpty(num, v)
	}
}

// bytesFieldEvenIfEmpty writes a bytes field even if it is empty.
func (w *writer) bytesFieldEvenIfEmpty(num byte, v []byte) {
	end := w.pos
	w.prependRaw(v)
	w.prependHeader(num, end)
}

func (w *writer) stringField(num byte, v string) {
	if v == "" {
		return
	}
	if !utf8.ValidString(v) {
		w.err = errors.Join(w.err, errors.New("string is not valid UTF-8"))
	}
	end := w.pos
	if w.pos -= len(v); w.b != nil {
		copy(w.written(), v)
	}
	w.prependHeader(num, end)
}

// writeNested writes m as field num using the standard codec. A nil m is omitted.
func writeNested[M any, P interface {
	*M
	proto.Message
}](w *writer, num byte, m P) {
	if m != nil {
		end := w.pos
		w.marshalStandard(m)
		w.prependHeader(num, end)
	}
}

// prependHeader prepends the length and tag that make the bytes from w.pos to end a
// length-delimited field.
func (w *writer) prependHeader(num byte, end int) {
	w.varint(uint64(end - w.pos))
	w.tag(num, lengthDelimited)
}

func (w *writer) prependRaw(v []byte) {
	if w.borrow && len(v) > MaxCopiedBytes {
		if w.b != nil {
			w.parts, w.b = append(w.parts, w.written(), v), w.b[:w.pos-w.borrowedBytes]
		}
		w.pos, w.borrowedBytes = w.pos-len(v), w.borrowedBytes-len(v)
		return
	}
	w.pos -= len(v)
	if w.b != nil {
		copy(w.written(), v)
	}
}

func (w *writer) varint(v uint64) {
	w.pos -= protowire.SizeVarint(v)
	if w.b != nil {
		binary.PutUvarint(w.written(), v)
	}
}

// tag writes a one-byte tag. num must be below 16.
func (w *writer) tag(num, kind byte) {
	w.pos--
	if w.b != nil {
		w.written()[0] = num<<3 | kind
	}
}

// marshalStandard encodes m with the standard codec, reusing the sizes cached during the sizing
// pass.
func (w *writer) marshalStandard(m proto.Message) {
	o := proto.MarshalOptions{UseCachedSize: w.b != nil}
	size := o.Size(m)
	w.pos -= size
	if w.b == nil {
		return
	}
	b, err := o.MarshalAppend(w.written()[:0:size], m)
	if err == nil && len(b) != size {
		err = errors.New("message was modified while it was being encoded")
	}
	w.err = errors.Join(w.err, err)
}
