package jsonscan

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"sync"
)

const (
	// MaxObjects limits a list of objects, such as the items of a batch.
	MaxObjects = 1000
	// maxEntries limits other lists, and maps. It exceeds the number of attributes in a DynamoDB item.
	maxEntries = 1 << 18
	// longKeyBytes is the length above which a map key's value needs checkDecodes.
	longKeyBytes = 128
)

// Error describes a value that [Check] has rejected.
type Error struct {
	// TooLong is set if a list or a map has too many elements.
	TooLong bool
	path    string // such as ".items[2].value"
	problem string
}

func (e *Error) Error() string {
	return cmp.Or(strings.TrimPrefix(e.path, "."), "the body") + " " + e.problem
}

// Check returns an *Error if decoding text into target with encoding/json would lose information or
// allocate too many elements. It rejects duplicate fields, unpaired surrogates and overlong lists.
//
// The decoder must still reject malformed text, wrong types and unknown fields. A json.Unmarshaler is
// responsible for the fields and lists within its own value. The type of target must not be recursive.
//
// Check also decodes the values of long map keys, disallowing unknown fields, and may return that error.
func Check(text []byte, target any) error {
	t := reflect.TypeOf(target)
	check, found := checksByType.Load(t)
	if !found {
		check = newCheck(t)
		checksByType.Store(t, check)
	}
	return check.(checkFunc)(text)
}

// checkFunc implements Check for one Go type.
type checkFunc func(text []byte) error

var checksByType sync.Map

func newCheck(t reflect.Type) checkFunc {
	if isUnmarshaler(t) {
		return checkStrings
	}
	switch t.Kind() {
	case reflect.Pointer:
		return newCheck(t.Elem())
	case reflect.Struct:
		return newStructCheck(t)
	case reflect.Map:
		return newMapCheck(t)
	case reflect.Slice:
		if t.Elem().Kind() != reflect.Uint8 {
			return newListCheck(t.Elem())
		}
	}
	return checkStrings
}

func isUnmarshaler(t reflect.Type) bool {
	return reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
}

func checkStrings(text []byte) error {
	if HasUnpairedSurrogate(text) {
		return &Error{problem: "contains an unpaired surrogate"}
	}
	return nil
}

func newStructCheck(t reflect.Type) checkFunc {
	var names [][]byte
	var checks []checkFunc
	for _, field := range reflect.VisibleFields(t) {
		if field.IsExported() {
			name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
			names = append(names, []byte(cmp.Or(name, field.Name)))
			checks = append(checks, newCheck(field.Type))
		}
	}
	return func(text []byte) error {
		seen := make([]bool, len(names))
		for quoted, value := range Members(text) {
			name := Unquote(quoted)
			// encoding/json ignores the case of a struct's field names, but not of a map's keys.
			i := slices.IndexFunc(names, func(known []byte) bool { return bytes.EqualFold(known, name) })
			if i < 0 {
				continue
			}
			if err := cmp.Or(checkUnique(seen[i]), checks[i](value)); err != nil {
				return prependPath(err, ".%.100s", name)
			}
			seen[i] = true
		}
		return nil
	}
}

func newMapCheck(t reflect.Type) checkFunc {
	check := newCheck(t.Elem())
	return func(text []byte) error {
		count := 0
		for range Members(text) {
			count++
		}
		if count > maxEntries {
			return tooLongError(maxEntries)
		}
		seen := make(map[string]bool)
		for quoted, value := range Members(text) {
			name := string(Unquote(quoted))
			err := cmp.Or(checkStrings(quoted), checkUnique(seen[name]), check(value))
			if err == nil && len(quoted) > longKeyBytes {
				err = checkDecodes(value, t.Elem())
			}
			if err != nil {
				return prependPath(err, ".%.100s", name)
			}
			seen[name] = true
		}
		return nil
	}
}

// checkDecodes decodes the value of a map entry without its key. Package encoding/json builds the full
// path of every wrong type and unknown field, so many of them under a long key would take quadratic time.
func checkDecodes(value []byte, t reflect.Type) error {
	decoder := json.NewDecoder(bytes.NewReader(value))
	decoder.DisallowUnknownFields()
	err := decoder.Decode(reflect.New(t).Interface())
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok { // its offset is not relative to the body
		return &Error{problem: fmt.Sprintf("contains an unexpected %.100s", wrong.Value)}
	}
	return err
}

func newListCheck(element reflect.Type) checkFunc {
	check := newCheck(element)
	limit := MaxObjects
	isCustomValue := isUnmarshaler(element) && element.Kind() != reflect.Map
	if element.Kind() == reflect.String || isCustomValue {
		limit = maxEntries
	}
	return func(text []byte) error {
		for i, value := range Elements(text) {
			if i == limit {
				return tooLongError(limit)
			}
			if err := check(value); err != nil {
				return prependPath(err, "[%d]", i)
			}
		}
		return nil
	}
}

func checkUnique(seen bool) error {
	if seen {
		return &Error{problem: "is a duplicate field"}
	}
	return nil
}

func tooLongError(limit int) error {
	return &Error{TooLong: true, problem: fmt.Sprintf("has more than %d elements", limit)}
}

// prependPath adds the step from an enclosing value to the path of an *Error.
func prependPath(err error, format string, step any) error {
	if e, ok := errors.AsType[*Error](err); ok {
		e.path = fmt.Sprintf(format, step) + e.path
	}
	return err
}
