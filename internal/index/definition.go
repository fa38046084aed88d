// Package index computes the terms of secondary indexes, without I/O.
//
// A term is the order-preserving encoding of the indexed fields of a JSON value. An entry is a term
// followed by an item's key. Terms are stored on disk, so changing how values map to terms changes
// the format of the data directory.
package index

import (
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// Limits of an index.
const (
	MaxFields = 8
	// MaxPointerBytes limits the length of a field's JSON Pointer.
	MaxPointerBytes = 1024
	// MaxTermBytes limits the size of a term, the encoding of all indexed fields of one value. A
	// value with a longer term is not indexed.
	MaxTermBytes = 4 << 10
)

// Type determines which JSON values a field accepts, and their order.
type Type int32

// The field types. Their numeric values are persisted, and match the enum values in the gRPC API.
const (
	String Type = 1
	Number Type = 2 // a JSON number, or a string that contains one
	Base64 Type = 3
)

// Field selects a part of a JSON value by a JSON Pointer (RFC 6901).
type Field struct {
	Pointer string
	Type    Type
}

// Definition is the validated list of fields that make up a secondary index. It is immutable.
type Definition struct {
	fields []Field
	paths  [][]string // the unescaped segments of each pointer
}

var (
	pointerSyntax   = regexp.MustCompile(`^(/([^~/]|~[01])*)*$`)
	pointerUnescape = strings.NewReplacer("~1", "/", "~0", "~")
)

// Compile validates fields and takes ownership of the slice.
func Compile(fields ...Field) (*Definition, error) {
	if n := len(fields); n < 1 || n > MaxFields {
		return nil, fmt.Errorf("an index must have 1 to %d fields, got %d", MaxFields, n)
	}
	d := &Definition{fields: fields}
	for _, f := range fields {
		switch {
		case len(f.Pointer) > MaxPointerBytes:
			return nil, fmt.Errorf("a JSON pointer is too long: %d bytes (maximum %d)", len(f.Pointer), MaxPointerBytes)
		case !utf8.ValidString(f.Pointer) || !pointerSyntax.MatchString(f.Pointer):
			return nil, fmt.Errorf("field %q must be a JSON pointer, such as /email or /address/city", f.Pointer)
		case f.Type < String || f.Type > Base64:
			return nil, fmt.Errorf("the type of field %q must be string, number or base64", f.Pointer)
		}
		path := strings.Split(f.Pointer, "/")[1:]
		for i := range path {
			path[i] = pointerUnescape.Replace(path[i])
		}
		d.paths = append(d.paths, path)
	}
	return d, nil
}

// Fields returns the fields, which the caller must not modify.
func (d *Definition) Fields() []Field { return d.fields }
