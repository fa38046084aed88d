//go:build unix

package compat

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// jsonShape describes the structure of JSON documents as a map from path to field. The root has the
// empty path, and the elements of an array share one path that ends in [].
type jsonShape map[string]field

// field holds the JSON types and values seen at one path, sorted and deduplicated.
type field struct {
	jsonTypes []string
	// values holds the strings (quoted), numbers and booleans.
	values []string
}

// stablePathSuffixes lists the suffixes of the paths whose values are determined by the command line and that
// programs rely on. All other values may differ between runs.
var stablePathSuffixes = []string{
	".bucket", ".conflict", ".durability", ".error.code", ".error.exit", ".error.op", ".error.reason", ".found", ".kind", ".mode",
	".name", ".partition_key", ".r", ".siblings", ".sort_key", ".token", ".ttl_ms", ".value", ".w",
}

// shapeOf returns the combined shape of the JSON documents in text.
func shapeOf(text string) (jsonShape, error) {
	s := jsonShape{}
	dec := json.NewDecoder(strings.NewReader(text))
	dec.UseNumber()
	for {
		var document any
		switch err := dec.Decode(&document); {
		case errors.Is(err, io.EOF):
			return s, nil
		case err != nil:
			return nil, fmt.Errorf("no JSON: %w: %s", err, text)
		}
		s.add("", document)
	}
}

func (s jsonShape) add(path string, what any) {
	switch what := what.(type) {
	case map[string]any:
		s.addField(path, "object", "")
		for name, inner := range what {
			s.add(path+"."+name, inner)
		}
	case []any:
		s.addField(path, "array", "")
		for _, inner := range what {
			s.add(path+"[]", inner)
		}
	case string:
		s.addField(path, "string", strconv.Quote(what))
	case json.Number:
		s.addField(path, "number", what.String())
	case bool:
		s.addField(path, "boolean", strconv.FormatBool(what))
	default:
		s.addField(path, "null", "")
	}
}

func (s jsonShape) addField(path, kind, value string) {
	f := s[path]
	f.jsonTypes = insertSorted(f.jsonTypes, kind)
	if value != "" {
		f.values = insertSorted(f.values, value)
	}
	s[path] = f
}

// insertSorted inserts word into a sorted list unless it is already present.
func insertSorted(list []string, word string) []string {
	at, found := slices.BinarySearch(list, word)
	if found {
		return list
	}
	return slices.Insert(list, at, word)
}

// intersectShapes intersects the shapes from two runs of a command. It keeps the paths that occur
// in both, with the types from either. It keeps a value only if both have it and its path matches
// stablePathSuffixes.
func intersectShapes(a, b jsonShape) jsonShape {
	both := jsonShape{}
	for path, f := range a {
		g, ok := b[path]
		if !ok {
			continue
		}
		kinds := slices.Clone(f.jsonTypes)
		for _, kind := range g.jsonTypes {
			kinds = insertSorted(kinds, kind)
		}
		both[path] = field{jsonTypes: kinds}
		if slices.ContainsFunc(stablePathSuffixes, func(end string) bool { return strings.HasSuffix(path, end) }) {
			both[path] = field{kinds, slices.DeleteFunc(slices.Clone(f.values), func(v string) bool { return !slices.Contains(g.values, v) })}
		}
	}
	return both
}

// breakingChanges returns the incompatible changes from s to the given newer shape: removed paths,
// changed types and missing values. Additions are compatible.
func (s jsonShape) breakingChanges(newer jsonShape) (faults []string) {
	for _, path := range slices.Sorted(maps.Keys(s)) {
		want, got := s[path], newer[path]
		switch {
		case len(got.jsonTypes) == 0:
			faults = append(faults, fmt.Sprintf("%q is gone", path))
		case !typesCompatible(got.jsonTypes, want.jsonTypes):
			faults = append(faults, fmt.Sprintf("%q is %s, and was %s", path, got.jsonTypes, want.jsonTypes))
		case !isSubset(want.values, got.values):
			faults = append(faults, fmt.Sprintf("%q is %s, and was %s", path, got.values, want.values))
		}
	}
	return faults
}

// typesCompatible reports whether a program that expects the JSON types in want can read those in got. null
// means that a value is currently unknown: it may occur alongside other types, but must not replace
// all of them. If want has only null, any type is compatible.
func typesCompatible(got, want []string) bool {
	isNull := func(kind string) bool { return kind == "null" }
	got, want = slices.DeleteFunc(slices.Clone(got), isNull), slices.DeleteFunc(slices.Clone(want), isNull)
	return len(want) == 0 || len(got) > 0 && isSubset(got, want)
}

// isSubset reports whether words is a subset of list.
func isSubset(words, list []string) bool {
	return !slices.ContainsFunc(words, func(word string) bool { return !slices.Contains(list, word) })
}

// String returns one tab-separated line per path, with the path, its types and its values.
func (s jsonShape) String() string {
	var b strings.Builder
	for _, path := range slices.Sorted(maps.Keys(s)) {
		f := s[path]
		b.WriteString(strings.Join(append([]string{path, strings.Join(f.jsonTypes, " ")}, f.values...), "\t") + "\n")
	}
	return b.String()
}

// parseLine parses one line of the output of String and adds it to s.
func (s jsonShape) parseLine(line string) error {
	words := strings.Split(line, "\t")
	if len(words) < 2 {
		return fmt.Errorf("no path and kind: %q", line)
	}
	s[words[0]] = field{strings.Fields(words[1]), words[2:]}
	return nil
}

func TestShapeDetectsBreakingChanges(t *testing.T) {
	must := func(text string) jsonShape {
		s, err := shapeOf(text)
		if err != nil {
			t.Fatal(err)
		}
		return s
	}
	golden := intersectShapes(must(`{"name": "a b", "sizes": [1, 2], "at": 17, "late": 1}`), must(`{"name": "a b", "sizes": [1, 2], "at": 18}`))
	for _, c := range []struct{ name, now, fault string }{
		{"the same", `{"name": "a b", "sizes": [1, 2], "at": 17}`, ""},
		{"changed value at an unstable path", `{"name": "a b", "sizes": [1], "at": 99}`, ""},
		{"a new field", `{"name": "a b", "new": {}, "sizes": [2, 1], "at": 17}`, ""},
		{"removed field", `{"sizes": [1, 2], "at": 17}`, `".name" is gone`},
		{"changed value at a stable path", `{"name": "ab", "sizes": [1, 2], "at": 17}`, `".name" is ["ab"], and was ["a b"]`},
		{"changed type", `{"name": "a b", "sizes": [1, 2], "at": "17"}`, `".at" is [string], and was [number]`},
		{"value replaced by null", `{"name": "a b", "sizes": [1, 2], "at": null}`, `".at" is [null], and was [number]`},
		{"null among other values", `{"name": "a b", "sizes": [1, 2, null], "at": 17}`, ""},
		{"no elements", `{"name": "a b", "sizes": [], "at": 17}`, `".sizes[]" is gone`},
		{"nothing", ``, `"" is gone`},
	} {
		written := jsonShape{}
		for line := range strings.Lines(golden.String()) {
			if err := written.parseLine(strings.TrimSuffix(line, "\n")); err != nil {
				t.Fatal(err)
			}
		}
		faults := written.breakingChanges(must(c.now))
		if c.fault == "" && len(faults) > 0 || c.fault != "" && !slices.Contains(faults, c.fault) {
			t.Errorf("%s: %q, want %q", c.name, faults, c.fault)
		}
	}
}
