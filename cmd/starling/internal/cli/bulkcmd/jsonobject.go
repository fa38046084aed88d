package bulkcmd

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/starling-db/starling/cmd/starling/internal/rows"
	"github.com/starling-db/starling/internal/encoding/jsonscan"
)

// jsonObject is valid JSON text whose fields are looked up in place, because a map of many short fields
// would be much larger than the text. A value that is not an object has no fields.
type jsonObject []byte

func parseJSONObject(text []byte) (jsonObject, error) {
	if json.Valid(text) && bytes.TrimSpace(text)[0] == '{' {
		return text, nil
	}
	// The decoder describes the problem, and finds no fields to allocate.
	if err := json.Unmarshal(text, new(map[string]json.RawMessage)); err != nil {
		return nil, fmt.Errorf("not a JSON object: %w", rows.ExplainTrailingComma(err))
	}
	return nil, nil // the text is null
}

// fields yields the name and the JSON text of each field.
func (o jsonObject) fields(yield func(name, value []byte) bool) {
	for quoted, value := range jsonscan.Members(o) {
		if !yield(jsonscan.Unquote(quoted), value) {
			return
		}
	}
}

// field returns the JSON text of the last field with the given name, or nil if there is none.
func (o jsonObject) field(name string) (text []byte) {
	for other, value := range o.fields {
		if string(other) == name {
			text = value
		}
	}
	return text
}

// fieldIgnoringCase is like field, but returns nil if the name occurs in several spellings.
func (o jsonObject) fieldIgnoringCase(name string) (text []byte) {
	var spelling []byte
	for other, value := range o.fields {
		if !bytes.EqualFold(other, []byte(name)) {
			continue
		}
		if text != nil && !bytes.Equal(other, spelling) {
			return nil
		}
		spelling = other
		text = value
	}
	return text
}

// firstNames returns the n field names that sort first.
func (o jsonObject) firstNames(n int) (names []string) {
	for name := range o.fields {
		if len(names) == n && string(name) >= names[n-1] {
			continue
		}
		if i, found := slices.BinarySearch(names, string(name)); !found {
			names = slices.Insert(names, i, string(name))
			names = names[:min(n, len(names))]
		}
	}
	return names
}
