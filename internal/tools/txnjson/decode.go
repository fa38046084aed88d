package txnjson

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"unicode/utf8"

	"github.com/starling-db/starling/internal/encoding/jsonscan"
	"github.com/starling-db/starling/internal/encoding/stablejson"
)

// decoder is a strict JSON decoder that reads token by token. json.Unmarshal is too lenient: it
// ignores the case of field names, and accepts duplicate fields and null. Each of those could
// silently drop a write condition from a transaction.
type decoder struct{ *stablejson.Decoder }

// fieldTargets maps the field names of a JSON object to their destinations. For a list, the destination
// is an elementDecoder. For a scalar, it is a pointer to a variable of type *string, *int64, *bool
// or []byte. That variable stays nil if the field is absent.
type fieldTargets map[string]any

// elementDecoder decodes one element of a list.
type elementDecoder func(decoder) error

// decode reads a document that consists of one object.
func decode(data []byte, into fieldTargets) error {
	if !utf8.Valid(data) {
		return errors.New("must be UTF-8; use the _base64 fields for binary data")
	}
	d := decoder{stablejson.NewDecoder(bytes.NewReader(jsonscan.TrimByteOrderMark(data)))}
	if err := d.decodeObject(into); errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return errors.New("unexpected end of input")
	} else if err != nil {
		return err
	}
	if _, err := d.Token(); !errors.Is(err, io.EOF) {
		return errors.New("unexpected data after the object")
	}
	return nil
}

func (d decoder) expect(want json.Delim, description string) error {
	got, err := d.Token()
	if err == nil && got != want {
		return fmt.Errorf("expected %s", description)
	}
	return err
}

func (d decoder) decodeObject(into fieldTargets) error {
	if err := d.expect('{', "an object"); err != nil {
		return err
	}
	for seen := map[string]bool{}; d.More(); {
		token, err := d.Token()
		if err != nil {
			return err
		}
		name, _ := token.(string)
		if seen[name] {
			return fmt.Errorf("duplicate field %q", name)
		}
		seen[name] = true
		switch target := into[name].(type) {
		case nil:
			err = fmt.Errorf("unknown field %.100q", name)
		case elementDecoder:
			err = d.decodeList(name, target)
		default:
			err = d.decodeScalar(name, target)
		}
		if err != nil {
			return err
		}
	}
	return d.expect('}', "the end of the object")
}

func (d decoder) decodeList(name string, next elementDecoder) error {
	if err := d.expect('[', "a list of "+name); err != nil {
		return err
	}
	for i := 0; d.More(); i++ {
		if i == maxItems {
			return listSizeError(name)
		}
		if err := next(d); err != nil {
			return fmt.Errorf("%s[%d]: %w", name, i, err)
		}
	}
	return d.expect(']', "the end of the list")
}

func listSizeError(name string) error {
	return fmt.Errorf("%s must be a list of 1 to %d objects", name, maxItems)
}

// quotedInteger matches the form in which JavaScript can send all 64-bit integers.
var quotedInteger = regexp.MustCompile(`^"-?[0-9]+"$`)

func (d decoder) decodeScalar(name string, target any) error {
	raw, err := d.Value()
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if _, isInteger := target.(**int64); isInteger && quotedInteger.Match(raw) {
		raw = raw[1 : len(raw)-1]
	}
	ok, want := string(raw) != "null" && raw[0] != '[' && json.Unmarshal(raw, target) == nil, ""
	switch v := target.(type) {
	case **string:
		if ok && jsonscan.HasUnpairedSurrogate(raw) {
			return fmt.Errorf("%s contains an unpaired surrogate", name)
		}
		want = "a string"
	case **int64:
		want = "a 64-bit integer"
	case **bool:
		ok, want = ok && **v, "true or omitted"
	case *[]byte:
		want = "a base64 string"
	}
	if !ok {
		return fmt.Errorf("%s must be %s", name, want)
	}
	return nil
}

// byteField is a byte string that JSON input can supply in either of two fields: as text (such as
// "value") or as base64 ("value_base64").
type byteField struct {
	name   string
	text   *string
	binary []byte
}

// addTo registers f in all as the destination of the JSON fields name and name_base64.
func (f *byteField) addTo(all fieldTargets, name string) {
	f.name, all[name], all[name+"_base64"] = name, &f.text, &f.binary
}

// bytes returns the value from the text field or the base64 field, or nil if both are absent.
func (f *byteField) bytes() ([]byte, error) {
	switch {
	case f.text == nil:
		return f.binary, nil
	case f.binary == nil:
		return []byte(*f.text), nil
	}
	return nil, fmt.Errorf("%s cannot be combined with %[1]s_base64", f.name)
}
