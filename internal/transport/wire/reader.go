package wire

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Protobuf wire types, stored in the low three bits of a tag. The remaining bits hold the field
// number, which is below 16 unless a method takes a long tag.
const (
	wireVarint  = byte(protowire.VarintType)
	wireFixed64 = byte(protowire.Fixed64Type)
	wireBytes   = byte(protowire.BytesType)
)

// Reader consumes the fields of a message in field number order, which is how encoders write them.
// It stops at any unexpected field; leftover input means that the caller must fall back to
// proto.Unmarshal.
type Reader struct {
	unread []byte
	failed bool
}

// NewReader returns a reader for the encoded message b. The values that it reads alias b.
func NewReader(b []byte) Reader { return Reader{unread: b} }

// Len returns the number of unread bytes.
func (r *Reader) Len() int { return len(r.unread) }

// FullyConsumed reports whether the entire message was consumed without error.
func (r *Reader) FullyConsumed() bool { return len(r.unread) == 0 && !r.failed }

// FailUnless marks the reader as failed unless ok. A failed reader has no more fields, and the
// values already read must be discarded.
func (r *Reader) FailUnless(ok bool) {
	if !ok {
		r.failed, r.unread = true, nil
	}
}

// consumeTag consumes the next tag and returns true if it has the given field number and wire type.
func (r *Reader) consumeTag(num, kind byte) bool {
	if len(r.unread) == 0 || r.unread[0] != num<<3|kind {
		return false
	}
	r.unread = r.unread[1:]
	return true
}

// ConsumeBytesTag consumes the next tag and returns true if it starts the length-delimited field num.
func (r *Reader) ConsumeBytesTag(num byte) bool { return r.consumeTag(num, wireBytes) }

// ConsumeLongTag is like ConsumeBytesTag for an encoded tag, whose field number may exceed 15.
func (r *Reader) ConsumeLongTag(tag []byte) (found bool) {
	r.unread, found = bytes.CutPrefix(r.unread, tag)
	return found
}

func (r *Reader) varint() uint64 {
	if len(r.unread) > 0 && r.unread[0] < 0x80 {
		v := r.unread[0]
		r.unread = r.unread[1:]
		return uint64(v)
	}
	v, n := protowire.ConsumeVarint(r.unread)
	if n < 0 {
		r.FailUnless(false)
		return 0
	}
	r.unread = r.unread[n:]
	return v
}

// ReadBytes consumes a length-delimited value. The result aliases the input, with its capacity
// clipped so that appending cannot overwrite the next field.
func (r *Reader) ReadBytes() []byte {
	n := r.varint()
	if n > uint64(len(r.unread)) {
		r.FailUnless(false)
		return nil
	}
	v := r.unread[:n:n]
	r.unread = r.unread[n:]
	return v
}

// ReadVarintField reads field num into v if it is the next field.
func ReadVarintField[T ~int32 | ~uint32 | ~int64 | ~uint64](r *Reader, num byte, v *T) {
	if r.consumeTag(num, wireVarint) {
		*v = T(r.varint())
	}
}

// BoolField reads field num into v if it is the next field.
func (r *Reader) BoolField(num byte, v *bool) {
	if r.consumeTag(num, wireVarint) {
		*v = r.varint() != 0
	}
}

// Fixed64Field reads field num into v if it is the next field.
func (r *Reader) Fixed64Field(num byte, v *uint64) {
	if !r.consumeTag(num, wireFixed64) {
		return
	}
	if len(r.unread) < 8 {
		r.FailUnless(false)
		return
	}
	*v, r.unread = binary.LittleEndian.Uint64(r.unread), r.unread[8:]
}

// BytesField reads field num into v if it is the next field.
func (r *Reader) BytesField(num byte, v *[]byte) {
	if r.ConsumeBytesTag(num) {
		if b := r.ReadBytes(); len(b) > 0 { // an empty field stays nil, as with proto.Unmarshal
			*v = b
		}
	}
}

// StringField reads field num into v if it is the next field.
func (r *Reader) StringField(num byte, v *string) {
	if r.ConsumeBytesTag(num) {
		b := r.ReadBytes()
		r.FailUnless(utf8.Valid(b))
		*v = string(b)
	}
}

// ReadNested returns a reader over a nested message, whose fields alias the input.
func (r *Reader) ReadNested() Reader { return NewReader(r.ReadBytes()) }

// ReadNestedCopy returns a reader over a copy of a nested message. The decoded fields alias that copy.
// A message larger than MaxCopiedBytes is not copied, so its fields alias the input.
func (r *Reader) ReadNestedCopy() Reader {
	b := r.ReadBytes()
	if len(b) <= MaxCopiedBytes {
		b = bytes.Clone(b)
	}
	return NewReader(b)
}

// EndNested marks r as failed unless nested was fully consumed.
func (r *Reader) EndNested(nested *Reader) { r.FailUnless(nested.FullyConsumed()) }

// decodeSlowPath decodes field num into m with proto.Unmarshal and returns m, or nil if the field
// is absent.
func decodeSlowPath[M any, P interface {
	*M
	proto.Message
}](r *Reader, num byte, m P) P {
	if !r.ConsumeBytesTag(num) {
		return nil
	}
	if b := r.ReadBytes(); len(b) > 0 {
		r.FailUnless(proto.Unmarshal(b, m) == nil)
	}
	return m
}

// DecodeRepeated decodes a repeated message field. It tries fastPath on each element and falls back
// to proto.Unmarshal if that returns nil.
func DecodeRepeated[M any, P interface {
	*M
	proto.Message
}](r *Reader, num byte, fastPath func([]byte) P) (msgs []P) {
	for r.ConsumeBytesTag(num) {
		b := r.ReadBytes()
		m := fastPath(b)
		if m == nil {
			m = new(M)
			r.FailUnless(proto.Unmarshal(b, m) == nil)
		}
		msgs = append(msgs, m)
	}
	return msgs
}
