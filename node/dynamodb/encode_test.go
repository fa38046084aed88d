package dynamodb

import (
	"bytes"
	"encoding/json"
	"errors"
	"testing"

	"github.com/starling-db/starling/internal/encoding/stablejson"
	"github.com/starling-db/starling/node/dynamodb/attr"
)

func TestEncodeResponseMatchesEncodingJSON(t *testing.T) {
	item := must(attr.ParseItem([]byte(`{"k":{"S":"<a>\u2028\"\n"},"m":{"M":{}}}`)))
	text := json.RawMessage(item.Encode())
	for _, capacity := range []*consumedCapacity{nil, {}} {
		for _, output := range []any{
			getItemOutput{nil, capacity},
			getItemOutput{text, capacity},
			getItemOutput{json.RawMessage("{}"), capacity},
			pageOutput{Count: 3, ConsumedCapacity: capacity},
			pageOutput{Items: []json.RawMessage{}, ConsumedCapacity: capacity},
			pageOutput{[]json.RawMessage{text, text}, 2, 3, item, capacity},
			batchGetItemOutput{
				Responses:        map[string][]json.RawMessage{`b"`: {text, text}, "a": {}},
				UnprocessedKeys:  map[string]keysAndAttributes{"a": {Keys: []attr.Item{item}}},
				ConsumedCapacity: []*consumedCapacity{capacity},
			},
		} {
			var got, want bytes.Buffer
			if err := errors.Join(encodeResponse(&got, output), stablejson.Encode(&want, output)); err != nil {
				t.Fatal(err)
			}
			if got.String() != want.String() {
				t.Errorf("got %s, want %s", &got, &want)
			}
		}
	}
}
