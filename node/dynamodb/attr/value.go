// Package attr implements DynamoDB's data model: attribute values, items, their JSON encoding,
// decimal arithmetic and order-preserving keys. The package does no I/O.
//
// Errors that match [ErrMalformed] correspond to DynamoDB's SerializationException. All other
// errors correspond to ValidationException.
package attr

import (
	"slices"
	"strings"
)

// Type is a data type, spelled as in DynamoDB JSON.
type Type string

// The ten data types.
const (
	String    Type = "S"
	Number    Type = "N"
	Binary    Type = "B"
	Bool      Type = "BOOL"
	Null      Type = "NULL"
	Map       Type = "M"
	List      Type = "L"
	StringSet Type = "SS"
	NumberSet Type = "NS"
	BinarySet Type = "BS"
)

var allTypes = []Type{String, Number, Binary, Bool, Null, Map, List, StringSet, NumberSet, BinarySet}

// Valid reports whether t is one of the ten data types.
func (t Type) Valid() bool { return slices.Contains(allTypes, t) }

// Ordered reports whether t is String, Number or Binary, the types that can be sorted and used as
// keys.
func (t Type) Ordered() bool { return t == String || t == Number || t == Binary }

// SetElementType returns the element type of a set type, and "" for other types.
func (t Type) SetElementType() Type {
	switch t {
	case StringSet:
		return String
	case NumberSet:
		return Number
	case BinarySet:
		return Binary
	}
	return ""
}

// compare orders the Text fields of two values of type t.
func (t Type) compare(a, b string) int {
	if t == Number {
		return compareNumbers(a, b)
	}
	return strings.Compare(a, b)
}

// Value is an attribute value. Values share their slices, so callers must not modify
// them. The zero Value represents a missing attribute.
type Value struct {
	_ [0]func() // forbids ==, which would panic on elements
	// Type determines which of the fields below holds the contents.
	Type Type
	// Text holds a String as UTF-8, a Number as normalized by [ParseNumber], or a Binary as raw
	// bytes.
	Text string
	Bool bool
	// elements holds the result of Set, List or Map. Sharing one field keeps every Value small.
	elements any
}

// Item maps attribute names to values.
type Item map[string]Value

// IsMissing reports whether v is the zero Value. A value of type NULL is not missing.
func (v Value) IsMissing() bool { return v.Type == "" }

// Equal reports whether a and b have the same type and contents. Two missing values are equal.
// Its running time is at most linear in the size of a.
func Equal(a, b Value) bool {
	if a.Type != b.Type {
		return false
	}
	switch a.Type {
	case Bool:
		return a.Bool == b.Bool
	case Map:
		return slices.EqualFunc(a.Map(), b.Map(), func(x, y Entry) bool {
			return x.Name == y.Name && Equal(x.Value, y.Value)
		})
	case List:
		return slices.EqualFunc(a.List(), b.List(), Equal)
	}
	return a.Text == b.Text && slices.Equal(a.Set(), b.Set())
}

// Compare returns -1, 0 or +1 if a is less than, equal to or greater than b. It compares numbers by
// value, and strings and binaries bytewise. ok is false unless both have the same type, and it is
// one of those three.
func Compare(a, b Value) (order int, ok bool) {
	if a.Type != b.Type || !a.Type.Ordered() {
		return 0, false
	}
	return a.Type.compare(a.Text, b.Text), true
}

// KeyBytes encodes a string, number or binary value so that byte order equals the order of
// [Compare]. It returns nil for other types. The caller owns the result.
func (v Value) KeyBytes() []byte {
	switch v.Type {
	case String, Binary:
		return []byte(v.Text)
	case Number:
		return splitDecimal(v.Text).sortableBytes()
	}
	return nil
}
