// Package index computes the terms of secondary indexes, without I/O.
//
// A term is the order-preserving encoding of the indexed fields of a JSON value. An entry is a term
// followed by an item's key. Terms are stored on disk, so changing how values map to terms requires
// a new [Version].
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
	// MaxElements limits the array elements that an index selects from one value, or their combinations
	// if several fields have wildcards. A value with more is not indexed.
	MaxElements = 256
	// MaxEntriesBytes limits the total size of the entries of a value that has several, because each
	// repeats the item's key. A value with larger entries is not indexed.
	MaxEntriesBytes = 64 << 10
)

// Type determines which JSON values a field accepts, and their order.
type Type int32

// The field types. Their numeric values are persisted, and match the enum values in the gRPC API.
const (
	String  Type = 1
	Number  Type = 2 // a JSON number, or a string that contains one
	Base64  Type = 3
	Boolean Type = 4 // true or false, or a string that contains one of them
)

// Field selects a part of a JSON value by a JSON Pointer (RFC 6901).
type Field struct {
	Pointer string
	Type    Type
}

// Definition is the validated list of fields that make up a secondary index. It is immutable.
type Definition struct {
	fields  []Field
	paths   [][]string // the unescaped segments of each pointer
	version Version
	// heads holds the part of each path before its first wildcard.
	heads       [][]string
	hasWildcard bool
}

var (
	pointerSyntax   = regexp.MustCompile(`^(/([^~/]|~[01])*)*$`)
	pointerUnescape = strings.NewReplacer("~1", "/", "~0", "~")
)

// Compile is CompileVersion for the Original version.
func Compile(fields ...Field) (*Definition, error) { return CompileVersion(Original, fields...) }

// CompileVersion validates fields and takes ownership of the slice.
func CompileVersion(v Version, fields ...Field) (*Definition, error) {
	if v > Extended {
		return nil, fmt.Errorf("index version %d requires a newer version of Starling", v)
	}
	if n := len(fields); n < 1 || n > MaxFields {
		return nil, fmt.Errorf("an index must have 1 to %d fields, got %d", MaxFields, n)
	}
	d := &Definition{fields: fields, version: v}
	for _, f := range fields {
		switch {
		case len(f.Pointer) > MaxPointerBytes:
			return nil, fmt.Errorf("a JSON pointer is too long: %d bytes (maximum %d)", len(f.Pointer), MaxPointerBytes)
		case !utf8.ValidString(f.Pointer) || !pointerSyntax.MatchString(f.Pointer):
			return nil, fmt.Errorf("field %q must be a JSON pointer, such as /email or /address/city", f.Pointer)
		case f.Type < String || f.Type > Boolean:
			return nil, fmt.Errorf("the type of field %q must be string, number, boolean or base64", f.Pointer)
		case f.Type == Boolean && v == Original:
			return nil, fmt.Errorf("boolean field %q requires index version %d", f.Pointer, Extended)
		}
		path := strings.Split(f.Pointer, "/")[1:]
		for i := range path {
			path[i] = pointerUnescape.Replace(path[i])
		}
		d.paths = append(d.paths, path)
		if v == Extended && f.HasWildcard() {
			d.hasWildcard = true
			path = beforeWildcard(path)
		}
		d.heads = append(d.heads, path)
	}
	return d, nil
}

// Fields returns the fields, which the caller must not modify.
func (d *Definition) Fields() []Field { return d.fields }

// Version returns the rules by which d maps values to terms.
func (d *Definition) Version() Version { return d.version }

// HasWildcard reports whether one value can have several terms.
func (d *Definition) HasWildcard() bool { return d.hasWildcard }
