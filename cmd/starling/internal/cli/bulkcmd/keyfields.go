package bulkcmd

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/starling-db/starling/client"
	"github.com/starling-db/starling/internal/encoding/jsonscan"
)

// keyFields names the fields of a JSON object that form an item's key.
type keyFields struct {
	// Partition is required. Sort is empty if the items have no sort key.
	Partition string `json:"partition_key"`
	Sort      string `json:"sort_key,omitempty"`
}

// key extracts an item's key from a JSON object. Strings are decoded; numbers and booleans are used
// verbatim.
func (f keyFields) key(line []byte) (client.Key, error) {
	object, err := parseJSONObject(line)
	if err != nil {
		return client.Key{}, err
	}
	partition, err := extractKeyField(object, f.Partition)
	if err != nil {
		return client.Key{}, err
	}
	if len(partition) == 0 {
		return client.Key{}, fmt.Errorf("field %q is empty: a partition key must not be empty", f.Partition)
	}
	key := client.Key{Partition: partition}
	if f.Sort != "" {
		if key.Sort, err = extractKeyField(object, f.Sort); err != nil {
			return client.Key{}, err
		}
	}
	return key, nil
}

func extractKeyField(object jsonObject, name string) ([]byte, error) {
	raw, ok := lookupField(object, name)
	if !ok {
		return nil, fmt.Errorf("field %q not found; available fields: %s", name, fieldNames(object))
	}
	switch raw[0] {
	case '{', '[', 'n':
		return nil, fmt.Errorf("field %q is %s: must be a string, a number or a boolean", name, jsonKind(raw[0]))
	case '"':
		s, err := decodeKeyString(raw)
		if err != nil {
			return nil, fmt.Errorf("field %q: %w", name, err)
		}
		return []byte(s), nil
	}
	return bytes.Clone(raw), nil
}

// lookupField looks up a field by name or, for nested objects, by a path such as user.id. Without
// an exact match, it accepts a case-insensitive match if there is only one.
func lookupField(object jsonObject, name string) (json.RawMessage, bool) {
	if raw := object.field(name); raw != nil {
		return raw, true
	}
	if raw := object.fieldIgnoringCase(name); raw != nil {
		return raw, true
	}
	for i := range len(name) {
		if name[i] != '.' {
			continue
		}
		inner := object.field(name[:i])
		if inner == nil {
			continue
		}
		if raw, ok := lookupField(inner, name[i+1:]); ok {
			return raw, true
		}
	}
	return nil, false
}

// maxListedFields is the maximum number of field names in an error message.
const maxListedFields = 20

func fieldNames(object jsonObject) string {
	names := object.firstNames(maxListedFields + 1)
	if len(names) == 0 {
		return "none"
	}
	more := ""
	if len(names) > maxListedFields {
		names, more = names[:maxListedFields], " and more"
	}
	for i := range names {
		names[i] = strconv.Quote(names[i])
	}
	return strings.Join(names, ", ") + more
}

func jsonKind(first byte) string {
	return map[byte]string{'{': "an object", '[': "an array", 'n': "null"}[first]
}

// decodeKeyString decodes a JSON string. It rejects invalid Unicode, because encoding/json would
// replace it with U+FFFD and could map two different keys to the same one.
func decodeKeyString(raw json.RawMessage) (string, error) {
	var s string
	if err := json.Unmarshal(raw, &s); err != nil {
		return "", err
	}
	if !utf8.Valid(raw) || jsonscan.HasUnpairedSurrogate(raw) {
		return "", errors.New("not valid Unicode")
	}
	return s, nil
}
