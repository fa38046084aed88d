package dynamodb

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/starling-db/starling/internal/jsonscan"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

const (
	// maxJSONDepth limits the nesting of a request body. An attribute value can be nested 32 levels
	// deep, and each level takes two levels of JSON, as in {"L":[...]}. The remainder allows for
	// the request parameters that enclose the value.
	maxJSONDepth = 80
	// maxJSONValues limits the number of JSON values in a request, because a decoded value can be
	// much larger than its text. The limit is high enough for any single valid item.
	maxJSONValues = 1 << 20
	// bytesPerJSONValue estimates the memory of a decoded value, excluding its text.
	bytesPerJSONValue = 128
)

// decode decodes a request body into the struct that input points to, and validates it. If the body
// has a parameter that the struct lacks, the error names it as unsupported.
func (r *request) decode(ctx context.Context, body []byte, input any) error {
	body = jsonscan.TrimByteOrderMark(body)
	values, depth := measureJSON(body)
	switch {
	case depth > maxJSONDepth:
		return invalidf("nesting levels have exceeded supported limits")
	case values > maxJSONValues:
		return invalidf("the request has more than %d JSON values", maxJSONValues)
	case !utf8.Valid(body): // encoding/json would silently replace the invalid bytes
		return errorf(serializationError, "the request is not valid UTF-8")
	}
	size := int64(jsonMemoryFactor*len(body) + bytesPerJSONValue*values)
	if err := r.reserveMemory(ctx, r.node.Bodies, &r.bodyQuota, size); err != nil {
		return err
	}
	if err := jsonscan.Check(body, input); err != nil {
		return decodeError(body, err)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(input); err != nil || len(bytes.TrimSpace(body[decoder.InputOffset():])) > 0 {
		return decodeError(body, err)
	}
	return asValidationError(checkFields(reflect.ValueOf(input)))
}

func decodeError(body []byte, err error) error {
	if err == nil || !json.Valid(body) {
		return errorf(serializationError, "the request is not valid JSON")
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return errorf(serializationError, "unexpected %.100s at offset %d", wrong.Value, wrong.Offset)
	}
	if rejected, ok := errors.AsType[*jsonscan.Error](err); ok && !rejected.TooLong {
		return errorf(serializationError, "%v", err)
	}
	if errors.Is(err, attr.ErrMalformed) {
		return errorf(serializationError, "%.1000v", err)
	}
	// encoding/json has no error type for an unknown field, so match the message.
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		return invalidf("%s", unsupportedMessage("parameter", name))
	}
	return asValidationError(err)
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
