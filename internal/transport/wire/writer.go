package wire

import (
	"encoding/binary"
	"errors"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// writer encodes a message back to front, last field first, so that the length of each nested
// message is known when its prefix is written. With a nil buffer it only computes the size (the
// sizing pass). Zero-valued fields are omitted.
type writer struct {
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

// encodedTail returns the tail of w.b that starts at w.pos. To prepend n bytes, a caller lowers w.pos
// by n and fills the start of this slice.
func (w *writer) encodedTail() []byte { return w.b[w.pos-w.borrowedBytes:] }

func (w *writer) varintField(num byte, v uint64) {
	if v != 0 {
		w.varint(v)
		w.tag(num, wireVarint)
	}
}

func (w *writer) boolField(num byte, v bool) {
	if v {
		w.varintField(num, 1)
	}
}

func (w *writer) fixed64Field(num byte, v uint64) {
	if v != 0 {
		w.fixed64(v)
		w.tag(num, wireFixed64)
	}
}

func (w *writer) fixed64(v uint64) {
	w.pos -= 8
	if w.b != nil {
		binary.LittleEndian.PutUint64(w.encodedTail(), v)
	}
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
		copy(w.encodedTail(), v)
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
		w.encodeSlowPath(m)
		w.prependHeader(num, end)
	}
}

// prependHeader turns the bytes between offsets w.pos and end into a length-delimited field, by
// prepending their length and the tag for field number num.
func (w *writer) prependHeader(num byte, end int) {
	w.varint(uint64(end - w.pos))
	w.tag(num, wireBytes)
}

func (w *writer) prependRaw(v []byte) {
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

func (w *writer) varint(v uint64) {
	w.pos -= protowire.SizeVarint(v)
	if w.b != nil {
		binary.PutUvarint(w.encodedTail(), v)
	}
}

// tag writes a one-byte tag. num must be below 16.
func (w *writer) tag(num, kind byte) {
	w.pos--
	if w.b != nil {
		w.encodedTail()[0] = num<<3 | kind
	}
}

// encodeSlowPath encodes m with the standard codec, reusing the sizes cached during the sizing
// pass.
func (w *writer) encodeSlowPath(m proto.Message) {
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
