// Package index computes the terms of secondary indexes, without I/O.
//
// A term is the order-preserving encoding of the indexed fields of a JSON value. An entry is a term
// followed by an item's key. Terms are stored on disk, so changing or removing a term of some value
// requires a new [Version]. Additional terms only require that each node indexes its items again.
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
	// MaxTermBytes limits the values that a query can supply. A longer term is cut off there, so it still
	// compares correctly with the bounds of every query. Terms that differ only later become equal.
	MaxTermBytes = 64 << 10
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
