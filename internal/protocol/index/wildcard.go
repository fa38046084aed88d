package index

import (
	"bytes"
	"slices"
	"strings"
)

// wildcard is the path segment that selects every element of an array. In an object, it selects the key
// "*", as RFC 6901 specifies.
const wildcard = "*"

// HasWildcard reports whether the pointer has the segment "*".
func (f Field) HasWildcard() bool { return strings.Contains(f.Pointer+"/", "/"+wildcard+"/") }

func beforeWildcard(path []string) []string {
	if i := slices.Index(path, wildcard); i >= 0 {
		return path[:i]
	}
	return path
}

// selection visits the JSON texts that one field selects, until visit returns false.
type selection struct {
	visit   func(text []byte) bool
	stopped bool
	// metScalar is set if a wildcard was applied to a string, number or boolean.
	metScalar bool
}

// add selects the parts of text at path. text must be valid JSON without surrounding space, or empty.
func (s *selection) add(text []byte, path []string) {
	switch {
	case isAbsent(text):
	case len(path) == 0:
		s.stopped = !s.visit(text)
	case path[0] != wildcard || text[0] == '{':
		n := 1 + len(beforeWildcard(path[1:]))
		inner := scanner{paths: [][]string{path[:n]}}
		inner.scan(text)
		s.add(inner.fieldTexts[0], path[n:])
	case text[0] == '[':
		s.addElements(text, path[1:])
	default:
		s.metScalar = true
	}
}

func (s *selection) addElements(array []byte, path []string) {
	var skipper scanner
	for i := skipSpace(array, 1); i < len(array)-1 && !s.stopped; {
		end := skipper.scanValue(array, i, 0, 0)
		s.add(array[i:end], path)
		separator := skipSpace(array, end)
		i = skipSpace(array, separator+1)
	}
}

// forEachElement calls visit with the encoding of each element that a field selects and accepts, until
// visit returns false. The encoding is valid only during that call. head is the JSON text before the
// field's first wildcard. The result is Indexed if there was any such element.
func (d *Definition) forEachElement(field int, head []byte, visit func(element []byte) bool) Outcome {
	var buf []byte
	outcome := MissingField
	s := selection{visit: func(text []byte) bool {
		element, result := d.appendJSONField(buf[:0], d.fields[field].Type, text)
		if outcome != Indexed {
			outcome = result
		}
		if result != Indexed {
			return true
		}
		buf = element
		return visit(element)
	}}
	s.add(head, d.paths[field][len(d.heads[field]):])
	if outcome == MissingField && s.metScalar {
		return WrongType
	}
	return outcome
}

// Limits on the terms that an index with a wildcard stores for one value. They bound the cost of a write.
// A value that exceeds one of them gets the overflow term.
const (
	// MaxElements limits the array elements, or their combinations if several fields have wildcards.
	MaxElements = 1024
	// maxElementTermBytes limits each term, because all of them repeat the fields without a wildcard.
	maxElementTermBytes = 4 << 10
	// MaxEntriesBytes limits the total size of several entries, because each repeats the item's key.
	MaxEntriesBytes = 64 << 10
)

// wildcardTerms implements Terms for a definition with wildcards. If only some terms are too long, it keeps
// the others, because release 0.8 expects their entries after a downgrade.
func (d *Definition) wildcardTerms(value []byte, keyBytes int) ([][]byte, Outcome) {
	s := scanner{paths: d.heads}
	if !s.scan(value) {
		return nil, NotJSON
	}
	terms := [][]byte{nil}
	overflows := false
	for i := range d.fields {
		var extended [][]byte
		outcome := d.forEachElement(i, s.fieldTexts[i], func(element []byte) bool {
			for _, prefix := range terms {
				if len(prefix)+len(element) > maxElementTermBytes {
					overflows = true
				} else {
					extended = append(extended, slices.Concat(prefix, element))
				}
			}
			return len(terms) > 0 && len(extended) <= MaxElements
		})
		if outcome != Indexed {
			return nil, outcome
		}
		if terms = extended; len(terms) > MaxElements {
			terms, overflows = nil, true
		}
	}
	slices.SortFunc(terms, bytes.Compare)
	terms = slices.CompactFunc(terms, bytes.Equal)
	size := 0
	for _, term := range terms {
		size += len(term) + keyBytes
	}
	if len(terms) > 1 && size > MaxEntriesBytes {
		terms, overflows = nil, true
	}
	if overflows {
		terms = slices.Insert(terms, 0, d.overflowTerm())
	}
	return terms, Indexed
}
