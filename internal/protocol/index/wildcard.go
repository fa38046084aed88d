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

// selection collects the JSON texts that one field selects. It stops once it exceeds MaxElements.
type selection struct {
	texts [][]byte
	// metScalar is set if a wildcard was applied to a string, number or boolean.
	metScalar bool
}

// add selects the parts of text at path. text must be valid JSON without surrounding space, or empty.
func (s *selection) add(text []byte, path []string) {
	switch {
	case isAbsent(text):
	case len(path) == 0:
		s.texts = append(s.texts, text)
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
	for i := skipSpace(array, 1); i < len(array)-1 && len(s.texts) <= MaxElements; {
		end := skipper.scanValue(array, i, 0, 0)
		s.add(array[i:end], path)
		separator := skipSpace(array, end)
		i = skipSpace(array, separator+1)
	}
}

// wildcardTerms implements Terms for a definition with wildcards.
func (d *Definition) wildcardTerms(value []byte, keyBytes int) ([][]byte, Outcome) {
	s := scanner{paths: d.heads}
	if !s.scan(value) {
		return nil, NotJSON
	}
	terms := [][]byte{nil}
	combinations := 1
	for i, f := range d.fields {
		var selected selection
		selected.add(s.fieldTexts[i], d.paths[i][len(d.heads[i]):])
		combinations *= len(selected.texts)
		switch {
		case combinations == 0 && selected.metScalar:
			return nil, WrongType
		case combinations == 0:
			return nil, MissingField
		case combinations > MaxElements:
			return nil, TooManyElements
		}
		var failure Outcome
		terms, failure = d.extendTerms(terms, f.Type, selected.texts)
		if len(terms) == 0 {
			return nil, failure
		}
	}
	slices.SortFunc(terms, bytes.Compare)
	terms = slices.CompactFunc(terms, bytes.Equal)
	size := 0
	for _, term := range terms {
		size += len(term) + keyBytes
	}
	if len(terms) > 1 && size > MaxEntriesBytes {
		return nil, TooLarge
	}
	return terms, Indexed
}

// extendTerms returns each prefix followed by the encoding of each text. It omits the combinations that
// cannot be indexed, and returns the reason for the last of them.
func (d *Definition) extendTerms(prefixes [][]byte, t Type, texts [][]byte) (terms [][]byte, failure Outcome) {
	for _, text := range texts {
		for _, prefix := range prefixes {
			term, outcome := d.appendJSONField(slices.Clip(prefix), t, text, MaxTermBytes)
			if outcome != Indexed {
				failure = outcome
				continue
			}
			terms = append(terms, term)
		}
	}
	return terms, failure
}
