package dynamodb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/starling-db/starling/node/dynamodb/attr"
)

const (
	// maxJSONDepth allows for the 32 levels of an attribute value, each of which is two levels of JSON,
	// inside the most deeply nested request parameter.
	maxJSONDepth = 80
	// maxJSONValues limits the values in a request, because a decoded value can be much larger than its
	// text. The limit allows for any single item.
	maxJSONValues = 1 << 20
	// bytesPerJSONValue estimates the memory of a decoded value, excluding its text.
	bytesPerJSONValue = 128
)

// decode decodes a request body into the struct that input points to, and validates it. A parameter
// that the struct lacks is rejected by name.
func (r *request) decode(ctx context.Context, body []byte, input any) error {
	values, depth := measureJSON(body)
	switch {
	case depth > maxJSONDepth:
		return invalidf("nesting levels have exceeded supported limits")
	case values > maxJSONValues:
		return invalidf("the request has more than %d JSON values", maxJSONValues)
	case !utf8.Valid(body): // encoding/json would silently replace the invalid bytes
		return errorf(serializationError, "the request is not valid UTF-8")
	}
	size := int64(jsonCopies*len(body) + bytesPerJSONValue*values)
	if err := r.reserve(ctx, r.node.Bodies, &r.bodyQuota, size); err != nil {
		return err
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(input); err != nil || len(bytes.TrimSpace(body[decoder.InputOffset():])) > 0 {
		return decodeError(body, err)
	}
	return asInvalid(checkFields(reflect.ValueOf(input)))
}

func decodeError(body []byte, err error) error {
	if err == nil || !json.Valid(body) {
		return errorf(serializationError, "the request is not valid JSON")
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return errorf(serializationError, "unexpected %.100s at offset %d", wrong.Value, wrong.Offset)
	}
	if errors.Is(err, attr.ErrMalformed) {
		return errorf(serializationError, "%.1000v", err)
	}
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok { // the error has no type
		return invalidf("%s", unsupportedMessage("parameter", name))
	}
	return asInvalid(err)
}

// measureJSON returns an upper bound on the number of nested values in text, and their maximum depth.
// It neither validates nor allocates.
func measureJSON(text []byte) (values, maxDepth int) {
	for i, depth := 0, 0; i < len(text); i++ {
		switch text[i] {
		case '"':
			for i++; i < len(text) && text[i] != '"'; i++ {
				if text[i] == '\\' {
					i++
				}
			}
		case '{', '[':
			values, depth = values+1, depth+1
			maxDepth = max(maxDepth, depth)
		case '}', ']':
			depth--
		case ',':
			values++
		}
	}
	return values, maxDepth
}
