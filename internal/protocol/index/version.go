package index

import (
	"regexp"
	"strings"
)

// Version identifies the rules by which an index maps values to terms. An index keeps the version with
// which it was created, so all nodes compute the same entries whichever release they run.
type Version uint32

// The versions. Their numeric values are persisted and transmitted.
const (
	// Original is the only version in release 0.3.
	Original Version = 0
	// Extended adds booleans, wildcards, and numbers outside the JSON syntax, such as ".5".
	Extended Version = 1
)

// keyAttributeSyntax matches the pointers to the key attributes of a DynamoDB index.
var keyAttributeSyntax = regexp.MustCompile(`^/[^/]*/[SNB]$`)

// VersionFor returns the oldest version in which a new index on fields accepts as many values as in the
// latest. schema is the schema of the bucket.
func VersionFor(schema string, fields ...Field) Version {
	isTable := strings.Contains(schema, `"dynamodb/1"`)
	for _, f := range fields {
		switch {
		case f.Type == Boolean:
			return Extended
		case isTable && keyAttributeSyntax.MatchString(f.Pointer):
			// An item of a table is an object, and its numbers are normalized.
		case f.HasWildcard(), f.Type == Number:
			return Extended
		}
	}
	return Original
}
