package wire

import (
	"bytes"
	"encoding/binary"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
)

// Protobuf wire types, stored in the low three bits of a tag. The remaining bits hold the field
// number, which is below 16 for all fields here except voteTag and writeBatchTag.
const (
	wireVarint  = byte(protowire.VarintType)
	wireFixed64 = byte(protowire.Fixed64Type)
	wireBytes   = byte(protowire.BytesType)
)

// reader consumes the fields of a message in field number order, which is how encoders write them.
// It stops at any unexpected field; leftover input means that the caller must fall back to
// proto.Unmarshal.
type reader struct {
	unread []byte
	failed bool
}

// fullyConsumed reports whether the entire message was consumed without error.
func (r *reader) fullyConsumed() bool { return len(r.unread) == 0 && !r.failed }

// failUnless marks the reader as failed unless ok. A failed reader has no more fields, and the
// values already read must be discarded.
func (r *reader) failUnless(ok bool) {
	if !ok {
		r.failed, r.unread = true, nil
	}
}

// consumeTag consumes the next tag and returns true if it has the given field number and wire type.
func (r *reader) consumeTag(num, kind byte) bool {
	if len(r.unread) == 0 || r.unread[0] != num<<3|kind {
		return false
	}
	r.unread = r.unread[1:]
	return true
}

func (r *reader) varint() uint64 {
	if len(r.unread) > 0 && r.unread[0] < 0x80 {
		v := r.unread[0]
		r.unread = r.unread[1:]
		return uint64(v)
	}
	v, n := protowire.ConsumeVarint(r.unread)
	if n < 0 {
		r.failUnless(false)
		return 0
	}
	r.unread = r.unread[n:]
	return v
}

// readBytes consumes a length-delimited value. The result aliases the input, with its capacity
// clipped so that appending cannot overwrite the next field.
func (r *reader) readBytes() []byte {
	n := r.varint()
	if n > uint64(len(r.unread)) {
		r.failUnless(false)
		return nil
	}
	v := r.unread[:n:n]
	r.unread = r.unread[n:]
	return v
}

func readVarintField[T ~int32 | ~uint32 | ~int64 | ~uint64](r *reader, num byte, v *T) {
	if r.consumeTag(num, wireVarint) {
		*v = T(r.varint())
	}
}

func (r *reader) boolField(num byte, v *bool) {
	if r.consumeTag(num, wireVarint) {
		*v = r.varint() != 0
	}
}

func (r *reader) fixed64Field(num byte, v *uint64) {
	if !r.consumeTag(num, wireFixed64) {
		return
	}
	if len(r.unread) < 8 {
		r.failUnless(false)
		return
	}
	*v, r.unread = binary.LittleEndian.Uint64(r.unread), r.unread[8:]
}

func (r *reader) bytesField(num byte, v *[]byte) {
	if r.consumeTag(num, wireBytes) {
		if b := r.readBytes(); len(b) > 0 { // an empty field stays nil, as with proto.Unmarshal
			*v = b
		}
	}
}

func (r *reader) stringField(num byte, v *string) {
	if r.consumeTag(num, wireBytes) {
		b := r.readBytes()
		r.failUnless(utf8.Valid(b))
		*v = string(b)
	}
}

// readNestedCopy returns a reader over a copy of a nested message. The decoded fields alias that copy.
// A message larger than MaxCopiedBytes is not copied, so its fields alias the input.
func (r *reader) readNestedCopy() reader {
	b := r.readBytes()
	if len(b) <= MaxCopiedBytes {
		b = bytes.Clone(b)
	}
	return reader{unread: b}
}

// endNested marks r as failed unless nested was fully consumed.
func (r *reader) endNested(nested *reader) { r.failUnless(nested.fullyConsumed()) }

// decodeSlowPath decodes field num into m with proto.Unmarshal and returns m, or nil if the field
// is absent.
func decodeSlowPath[M any, P interface {
	*M
	proto.Message
}](r *reader, num byte, m P) P {
	if !r.consumeTag(num, wireBytes) {
		return nil
	}
	if b := r.readBytes(); len(b) > 0 {
		r.failUnless(proto.Unmarshal(b, m) == nil)
	}
	return m
}
