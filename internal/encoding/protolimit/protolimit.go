// Package protolimit bounds the memory of a protobuf message before it is decoded. A limit on the
// encoded size is not enough, because an empty list element takes two bytes on the wire but about a
// hundred in memory.
package protolimit

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// A message's overhead estimates the memory that it needs in addition to its strings and numbers. Those
// need no limit of their own: a number grows at most from one byte to eight.
const (
	messageOverhead = 96 // a nested message or a map entry
	stringOverhead  = 24 // an element of a list of strings or byte strings
	minFieldBytes   = 2  // the tag and the length of an empty field
	maxDepth        = 100
)

// ErrTooManyElements indicates a message that would take disproportionate memory.
var ErrTooManyElements = errors.New("too many elements")

// Unmarshal calls [Check] and then proto.Unmarshal.
func Unmarshal(b []byte, m proto.Message) error {
	if err := Check(b, m); err != nil {
		return err
	}
	return proto.Unmarshal(b, m)
}

// Check is like [CheckOverhead], with a limit that suits any message: eight times its size, plus enough
// for a list with a short entry for every partition.
func Check(b []byte, m proto.Message) error { return CheckOverhead(b, m, 8*int64(len(b))+16<<20) }

// CheckOverhead returns an error if the nested messages and list elements in b, an encoded message of
// m's type, would take more than about limit bytes of memory. It does not allocate or change m, and
// does not read a message that is too short to exceed the limit.
func CheckOverhead(b []byte, m proto.Message, limit int64) error {
	if int64(len(b))/minFieldBytes*messageOverhead <= limit {
		return nil
	}
	return deductOverhead(b, m.ProtoReflect().Descriptor().Fields(), &limit, 0)
}

// deductOverhead subtracts the overhead of the message b from budget, and fails once that is negative.
func deductOverhead(b []byte, fields protoreflect.FieldDescriptors, budget *int64, depth int) error {
	if depth > maxDepth {
		return fmt.Errorf("more than %d levels of nested messages", maxDepth)
	}
	for len(b) > 0 {
		number, wireType, tagSize := protowire.ConsumeTag(b)
		if tagSize < 0 {
			return protowire.ParseError(tagSize)
		}
		value := b[tagSize:]
		size := protowire.ConsumeFieldValue(number, wireType, value)
		if size < 0 {
			return protowire.ParseError(size)
		}
		b = value[size:]
		if wireType != protowire.BytesType {
			continue
		}
		field := fields.ByNumber(number)
		switch {
		case field == nil: // an unknown field stays encoded
		case field.Message() != nil:
			nested, _ := protowire.ConsumeBytes(value)
			if err := deductOverhead(nested, field.Message().Fields(), budget, depth+1); err != nil {
				return err
			}
			*budget -= messageOverhead
		case field.IsList():
			*budget -= stringOverhead
		}
		if *budget < 0 {
			return fmt.Errorf("%w at field %s", ErrTooManyElements, field.FullName())
		}
	}
	return nil
}
